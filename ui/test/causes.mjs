// Objects that are really broken, and the causes that `kontiki why` must find for them in what the components report.

import assert from "node:assert/strict";

import { DEMO, eventually, object } from "./cluster.mjs";

const container = (fields) => ({ name: "app", image: DEMO, ...fields });
const pod = (name, fields, spec) => object("v1", "Pod", `broken/${name}`, { spec: { containers: [container(fields)], ...spec } });
const service = (name, spec) => object("v1", "Service", `broken/${name}`, { spec: { ports: [{ port: 80 }], ...spec } });
const claim = (name, spec) =>
  object("v1", "PersistentVolumeClaim", `broken/${name}`, { spec: { accessModes: ["ReadWriteOnce"], resources: { requests: { storage: "16Mi" } }, ...spec } });
const probe = { tcpSocket: { port: 81 }, periodSeconds: 1, failureThreshold: 1 };

function deployment(path, fields) {
  const labels = { app: path.split("/")[1] };
  const template = { metadata: { labels }, spec: { containers: [container(fields)] } };
  return object("apps/v1", "Deployment", path, { spec: { selector: { matchLabels: labels }, template } });
}

const CASES = [
  ["insufficient-resources", pod("large", { resources: { requests: { cpu: "4000" } } })],
  ["node-selector", pod("choosy", {}, { nodeSelector: { disk: "none" } })],
  ["missing-claim", pod("stateless", {}, { volumes: [{ name: "v", persistentVolumeClaim: { claimName: "none" } }] })],
  ["missing-config", pod("unmounted", { volumeMounts: [{ name: "v", mountPath: "/v" }] }, { volumes: [{ name: "v", configMap: { name: "none" } }] })],
  ["crash", pod("crashing", { args: ["exit", "3"] })],
  ["start-error", pod("nothing", { command: ["none"] })],
  ["readiness-probe", pod("unready", { readinessProbe: probe })],
  ["image-pull", deployment("broken/stuck", { image: "kontiki.io/none:1", imagePullPolicy: "Never" })],
  ["image-pull", service("stuck", { selector: { app: "stuck" } })],
  ["selector", service("typo", { selector: { app: "stuk" } })],
  ["quota", deployment("limited/refused")],
  ["ingress-class", object("networking.k8s.io/v1", "Ingress", "broken/foreign", { spec: { ingressClassName: "none", defaultBackend: { resource: { kind: "Bucket", name: "b" } } } })],
  ["storage-class", claim("classless", { storageClassName: "none" })],
  ["no-consumer", claim("unused")],
  ["finalizer", object("v1", "Namespace", "leaving")],
];

export async function breakThings(cluster) {
  await cluster.create(
    object("v1", "Namespace", "broken"),
    object("v1", "Namespace", "limited"),
    object("v1", "ResourceQuota", "limited/none", { spec: { hard: { pods: "0" } } }),
  );
  await eventually(async () => assert.ok((await cluster.api("GET", "/api/v1/namespaces/limited/resourcequotas/none")).status.used));
  await cluster.create(...CASES.map(([, broken]) => broken), object("v1", "ConfigMap", "leaving/held", { metadata: { finalizers: ["example.com/cleanup"] } }));
  await cluster.api("DELETE", "/api/v1/namespaces/leaving");
}

const leaves = (finding) => (finding.causes.length > 0 ? finding.causes.flatMap(leaves) : [finding.cause]);

export async function checkCauses(cluster) {
  for (const [cause, { kind, metadata }] of CASES) {
    await eventually(async () => {
      const words = ["why", `${kind}/${metadata.name}`, "-n", metadata.namespace ?? "default", "-o", "json"];
      const { code, stdout, stderr } = await cluster.run(...words).then((stdout) => ({ code: 0, stdout }), (error) => error);
      assert.deepEqual([code, stdout && leaves(JSON.parse(stdout).root)], [1, [cause]], `${words.join(" ")}: ${stdout}${stderr}`);
    });
  }
  assert.equal(await cluster.run("why", "svc", "web"), "service/web: leads to 2 ready pods\n");
  await assert.rejects(cluster.run("why", "pod/none"), { stderr: /pod\/none in namespace default does not exist/ });
}
