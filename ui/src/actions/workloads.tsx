// Scaling, restarting and exposing a workload, and changing its images.

import { useState } from "preact/hooks";

import { apiVersionOf, resourceById } from "../api/discovery";
import { objectPath, request } from "../api/http";
import { allowed } from "../api/permissions";
import type { Container, CronJob, KubeObject, Workload } from "../api/types";
import { create, patch } from "../api/writes";
import { Notice } from "../components/basics";
import { Field, Select } from "../components/fields";
import { FormDialog, toast } from "../components/overlays";
import { count } from "../lib/format";
import { useLoad } from "../lib/hooks";
import { holdOn } from "../lib/objects";
import type { ActionProps } from "./Delete";

const options = { onWarning: (warning: string) => toast(warning, "warn") };

/** What to report about a workload whose pod template was changed: `rolling`, unless pods are held back. */
export function outcome(written: KubeObject, rolling: string): string {
  const hold = holdOn(written as Workload);
  return hold ? `Changed the pod template of ${written.metadata.name}. ${hold.reason}` : rolling;
}

export function ScaleDialog({ target, object }: ActionProps) {
  // A custom resource may keep its replicas in any field.
  const known = (object as { spec?: { replicas?: number } }).spec?.replicas;
  const scale = useLoad(known === undefined ? "scale" : undefined, async () =>
    (await allowed("get", target, "scale"))
      ? request<{ spec: { replicas?: number } }>(objectPath(target, "scale"))
      : undefined,
  );
  const [typed, setTyped] = useState<string | undefined>(undefined);
  const replicas = typed ?? String(known ?? scale.value?.spec.replicas ?? "");
  const submit = async () => {
    await patch(target, "merge", { spec: { replicas: Number(replicas) } }, { ...options, subresource: "scale" });
    return `Scaled ${target.name} to ${count(Number(replicas), "replica")}.`;
  };
  return (
    <FormDialog title={`Scale ${target.name}`} confirm="Scale" onSubmit={submit}>
      <Field label="Replicas" numeric min={0} required value={replicas} onInput={setTyped} />
      {replicas === "0" && <Notice tone="warn">All of its pods will stop.</Notice>}
    </FormDialog>
  );
}

export function RestartDialog({ target, object }: ActionProps) {
  const hold = holdOn(object as Workload);
  const submit = async () => {
    const annotations = { "kubectl.kubernetes.io/restartedAt": new Date().toISOString() };
    const written = await patch(target, "strategic", { spec: { template: { metadata: { annotations } } } }, options);
    return outcome(written, `Restarting ${target.name}.`);
  };
  return (
    <FormDialog title={`Restart ${target.name}`} confirm="Restart" disabled={hold?.all} onSubmit={submit}>
      <p>{hold?.reason ?? "Its pods are replaced by new ones, as its update strategy says."}</p>
    </FormDialog>
  );
}

export function ImageDialog({ target, object }: ActionProps) {
  const { containers, initContainers = [] } = (object as Workload).spec.template.spec;
  const hold = holdOn(object as Workload);
  const [images, setImages] = useState(new Map<string, string>());
  const changed = (list: Container[]) => {
    const entries = list.flatMap(({ name, image }) =>
      (images.get(name) ?? image) === image ? [] : [{ name, image: images.get(name)?.trim() }],
    );
    return entries.length > 0 ? entries : undefined;
  };
  const spec = { containers: changed(containers), initContainers: changed(initContainers) };
  const submit = async () => {
    const written = await patch(target, "strategic", { spec: { template: { spec } } }, options);
    return outcome(written, `Rolling out ${target.name}.`);
  };
  return (
    <FormDialog
      title={`Set the image of ${target.name}`}
      confirm={hold?.all ? "Set image" : "Roll out"}
      disabled={!spec.containers && !spec.initContainers}
      onSubmit={submit}
    >
      {hold && <Notice tone="warn">{hold.reason}</Notice>}
      {[...containers, ...initContainers].map(({ name, image = "" }) => (
        <Field
          key={name}
          label={`Image of ${name}`}
          required
          value={images.get(name) ?? image}
          onInput={(value) => setImages(new Map(images).set(name, value))}
        />
      ))}
    </FormDialog>
  );
}

export function ExposeDialog({ target, object }: ActionProps) {
  const { selector, template } = (object as Workload).spec;
  const [declared] = template.spec.containers.flatMap(({ ports = [] }) => ports);
  const [form, setForm] = useState({
    name: target.name,
    port: "80",
    targetPort: String(declared?.containerPort ?? ""),
    type: "ClusterIP",
  });
  const set = (key: keyof typeof form) => (value: string) => setForm((last) => ({ ...last, [key]: value }));
  const submit = async () => {
    const services = resourceById("services");
    if (!services) throw new Error("The cluster serves no Services.");
    // A Service cannot select by expressions, but the template's labels satisfy them.
    const labels = selector?.matchExpressions?.length ? template.metadata?.labels : selector?.matchLabels;
    const ports = [
      { port: Number(form.port), targetPort: Number(form.targetPort || form.port), protocol: declared?.protocol },
    ];
    const service = {
      apiVersion: "v1",
      kind: "Service",
      metadata: { name: form.name, labels: object.metadata.labels },
      spec: { type: form.type, selector: labels, ports },
    };
    await create(services, target.namespace, service, options);
    return `Created the Service ${form.name}.`;
  };
  return (
    <FormDialog title={`Expose ${target.name}`} confirm="Expose" onSubmit={submit}>
      <Field label="Service name" required value={form.name} onInput={set("name")} />
      <div class="pair">
        <Field label="Port" numeric min={1} max={65_535} required value={form.port} onInput={set("port")} />
        <Field
          label="Target port"
          numeric
          min={1}
          max={65_535}
          placeholder={form.port}
          value={form.targetPort}
          onInput={set("targetPort")}
        />
      </div>
      <Select
        label="Type"
        value={form.type}
        onChange={set("type")}
        options={[
          ["ClusterIP", "ClusterIP: inside the cluster"],
          ["NodePort", "NodePort: also on a port of every node"],
          ["LoadBalancer", "LoadBalancer: also on an external address"],
        ]}
      />
    </FormDialog>
  );
}

export function RunDialog({ target, object }: ActionProps) {
  const submit = async () => {
    const jobs = resourceById("jobs.batch");
    if (!jobs) throw new Error("The cluster serves no Jobs.");
    const { metadata, spec } = (object as CronJob).spec.jobTemplate;
    const owner = {
      apiVersion: apiVersionOf(target.resource),
      kind: "CronJob",
      name: target.name,
      uid: object.metadata.uid,
      controller: true,
    };
    const job = {
      apiVersion: apiVersionOf(jobs),
      kind: "Job",
      metadata: {
        generateName: `${target.name.slice(0, 45)}-manual-`,
        labels: metadata?.labels,
        annotations: { ...metadata?.annotations, "cronjob.kubernetes.io/instantiate": "manual" },
        ownerReferences: [owner],
      },
      spec,
    };
    return `Created the Job ${(await create(jobs, target.namespace, job, options)).metadata.name}.`;
  };
  return (
    <FormDialog title={`Run ${target.name} now`} confirm="Run" onSubmit={submit}>
      <p>A Job is created from its template, whatever the schedule says.</p>
    </FormDialog>
  );
}

/** Sets or clears one boolean of the spec. */
export function SwitchDialog(
  props: ActionProps & { verb: string; done: string; effect: string; spec: Record<string, true | null> },
) {
  const { target, verb, done, effect, spec } = props;
  const submit = async () => {
    await patch(target, "merge", { spec }, options);
    return `${done} ${target.name}.`;
  };
  return (
    <FormDialog title={`${verb} ${target.name}`} confirm={verb} onSubmit={submit}>
      <p>{effect}</p>
    </FormDialog>
  );
}
