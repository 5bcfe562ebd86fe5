// What can be read from an object without asking the cluster.

import type { CronJob, KubeObject, Labels, OwnerReference, Pod, PodSpec, Resource, Workload } from "../api/types";
import { labelSelector } from "./selector";

export type Tone = "good" | "warn" | "bad" | "busy" | "idle";

/** The kinds that have a pod template and a selector. */
export const WORKLOADS = ["deployments.apps", "statefulsets.apps", "daemonsets.apps", "replicasets.apps", "jobs.batch"];
export const ROLLING = WORKLOADS.slice(0, 3);
export const LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration";

/** The tone of a word in a Status column. */
export function toneOf(status: string): Tone {
  if (
    /Err|BackOff|Fail|OOM|Evicted|NotReady|Invalid|Lost|Unknown|Denied|Unhealthy|ExitCode|Signal|CannotRun|Exceeded|OutOf/.test(
      status,
    )
  )
    return "bad";
  if (/^Warning$|SchedulingDisabled|Gated|Released/.test(status)) return "warn";
  if (/Pending|Creating|Initializing|Terminating|^Init:/.test(status)) return "busy";
  return /^(Running|Ready|Active|Bound|Available|Healthy|Approved|True)\b/.test(status) ? "good" : "idle";
}

/** The tone of "2/3"; undefined for other text. */
export function ratioTone(text: string): Tone | undefined {
  const [, have, want] = /^(\d+)\/(\d+)$/.exec(text) ?? [];
  if (want === undefined) return undefined;
  if (want === "0") return "idle";
  return Number(have) >= Number(want) ? "good" : have === "0" ? "bad" : "warn";
}

export function isReady(status: Pod["status"]): boolean {
  return status?.conditions?.some((it) => it.type === "Ready" && it.status === "True") ?? false;
}

/** A pod that runs and is not ready serves nothing, whatever its containers reported last. */
export function podTone(status: string, pod: KubeObject): Tone {
  const tone = toneOf(status);
  return tone === "good" && !isReady((pod as Pod).status) ? "warn" : tone;
}

/** The tone and the words of a pod's status, for places with more room than a list's column. */
export function podStatus(status: string, pod: KubeObject): [Tone, string] {
  const tone = podTone(status, pod);
  return [tone, tone === toneOf(status) ? status : `${status}, not ready`];
}

export function controllerOf({ metadata }: KubeObject): OwnerReference | undefined {
  return metadata.ownerReferences?.find((owner) => owner.controller);
}

/** Why a new pod template would not replace all of its pods; undefined if it would. */
export function holdOn({ spec, status }: Workload): { all: boolean; reason: string } | undefined {
  const wanted = status?.desiredNumberScheduled ?? spec.replicas;
  const partition = spec.updateStrategy?.rollingUpdate?.partition ?? 0;
  if (spec.paused) return { all: true, reason: "Its rollout is paused, so no pod is replaced until you resume it." };
  if (spec.updateStrategy?.type === "OnDelete")
    return { all: true, reason: "Its update strategy is OnDelete, so a pod is replaced only when you delete it." };
  if (wanted === 0) return { all: true, reason: "It has no pods to replace." };
  if (partition === 0) return undefined;
  return { all: partition >= (wanted ?? 0), reason: `Its partition is ${partition}, so the pods below that stay.` };
}

export function rollout(workload: Workload): { text: string; tone: Tone } {
  const { metadata, spec, status = {} } = workload;
  const wanted = status.desiredNumberScheduled ?? spec.replicas ?? 0;
  const ready = status.numberReady ?? status.readyReplicas ?? 0;
  const updated = status.updatedNumberScheduled ?? status.updatedReplicas ?? 0;
  const existing = status.currentNumberScheduled ?? status.replicas ?? 0;
  if (spec.paused) return { text: `Paused, ${ready}/${wanted} ready`, tone: "warn" };
  if (wanted === 0 && existing === 0) return { text: "0/0 ready", tone: "idle" };

  const hold = wanted > 0 ? holdOn(workload) : undefined;
  const kept = hold?.all ? existing : (spec.updateStrategy?.rollingUpdate?.partition ?? 0);
  if (updated < existing - kept || (status.observedGeneration ?? 0) < (metadata.generation ?? 0)) {
    return { text: `Updating, ${updated}/${wanted} up to date`, tone: "busy" };
  }
  const text = `${ready}/${wanted} ready${updated < existing ? `, ${updated} up to date` : ""}`;
  return { text, tone: ready >= wanted ? "good" : ready === 0 ? "bad" : "warn" };
}

export function podSpecOf({ id }: Resource, object: KubeObject): PodSpec | undefined {
  if (id === "pods") return (object as Pod).spec;
  if (id === "cronjobs.batch") return (object as CronJob).spec.jobTemplate.spec.template.spec;
  return WORKLOADS.includes(id) ? (object as Workload).spec.template.spec : undefined;
}

/** The label selector of the pods of a workload or a Service. */
export function podSelectorOf({ id }: Resource, object: KubeObject): string | undefined {
  if (WORKLOADS.includes(id)) return labelSelector((object as Workload).spec.selector ?? {}) || undefined;
  if (id !== "services" && id !== "replicationcontrollers") return undefined;
  return labelSelector({ matchLabels: (object as { spec?: { selector?: Labels } }).spec?.selector }) || undefined;
}
