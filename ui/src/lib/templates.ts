// Manifests to start from.

import { apiVersionOf } from "../api/discovery";
import type { Resource } from "../api/types";

export const DEMO_IMAGE = "kontiki.io/demo:1";

export interface DeploymentForm {
  name: string;
  image: string;
  replicas: string;
  port: string;
}

function podTemplate(name: string, image: string, port: string) {
  const container = {
    name: name.replaceAll(".", "-"),
    image,
    ports: port ? [{ containerPort: Number(port) }] : undefined,
  };
  return { metadata: { labels: { app: name } }, spec: { containers: [container] } };
}

export function deployment({ name, image, replicas, port }: DeploymentForm): object {
  const labels = { app: name };
  return {
    apiVersion: "apps/v1",
    kind: "Deployment",
    metadata: { name, labels },
    spec: { replicas: Number(replicas), selector: { matchLabels: labels }, template: podTemplate(name, image, port) },
  };
}

const template = podTemplate("example", DEMO_IMAGE, "8080");
const selector = { matchLabels: template.metadata.labels };
const job = {
  template: {
    spec: { restartPolicy: "Never", containers: [{ name: "example", image: "busybox", command: ["echo", "hello"] }] },
  },
};
const backend = { service: { name: "example", port: { number: 80 } } };

const BODIES: Record<string, object> = {
  pods: { spec: template.spec },
  "deployments.apps": { spec: { replicas: 1, selector, template } },
  "statefulsets.apps": { spec: { replicas: 1, serviceName: "example", selector, template } },
  "daemonsets.apps": { spec: { selector, template } },
  "jobs.batch": { spec: job },
  "cronjobs.batch": { spec: { schedule: "0 * * * *", jobTemplate: { spec: job } } },
  services: { spec: { selector: selector.matchLabels, ports: [{ port: 80, targetPort: 8080 }] } },
  "ingresses.networking.k8s.io": {
    spec: { rules: [{ host: "example.test", http: { paths: [{ path: "/", pathType: "Prefix", backend }] } }] },
  },
  configmaps: { data: { key: "value" } },
  secrets: { stringData: { key: "value" } },
  persistentvolumeclaims: { spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "1Gi" } } } },
  namespaces: {},
};

export const TEMPLATE_KINDS = Object.keys(BODIES);

export function example(resource: Resource): object {
  return {
    apiVersion: apiVersionOf(resource),
    kind: resource.kind,
    metadata: { name: "example" },
    ...BODIES[resource.id],
  };
}
