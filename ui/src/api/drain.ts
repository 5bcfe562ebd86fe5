// Draining a node as kubectl does: cordon it, then evict the pods that it has at that moment, and no later ones.

import { controllerOf } from "../lib/objects";
import { fieldSelector } from "../lib/selector";
import { sleep } from "../lib/time";
import { targetOf } from "./discovery";
import { ApiError, listPath, objectPath, request } from "./http";
import type { Node, Pod, Resource, Target } from "./types";
import { evict, patch } from "./writes";

const RETRY_MS = 2000;

export interface Progress {
  /** The number of pods to evict. */
  total: number;
  /** Those of them that still exist, by UID, each with the reason if its last eviction was refused. */
  remaining: Map<string | undefined, string | undefined>;
}

export interface Drain {
  node: Target;
  pods: Resource;
  /** A pod that may not be evicted is waited for. */
  mayEvict: (pod: Pod) => boolean;
  onProgress: (progress: Progress) => void;
  stop: AbortSignal;
}

/** Whether a drain evicts it. */
export function isEvictable(pod: Pod): boolean {
  return (
    controllerOf(pod)?.kind !== "DaemonSet" && !("kubernetes.io/config.mirror" in (pod.metadata.annotations ?? {}))
  );
}

async function podsOn({ node, pods }: Drain): Promise<Pod[]> {
  const query = { fieldSelector: fieldSelector({ "spec.nodeName": node.name }) };
  const { items } = await request<{ items?: Pod[] }>(listPath(pods), { query });
  return (items ?? []).filter(isEvictable);
}

async function checkStillWanted({ node, stop }: Drain): Promise<void> {
  const { spec } = await request<Node>(objectPath(node));
  if (stop.aborted) throw new Error("stopped before every pod had left. That does not uncordon the node.");
  if (!spec?.unschedulable) throw new Error("The drain has stopped, because somebody uncordoned the node.");
}

const isTransient = ({ code }: ApiError): boolean => code === 429 || code >= 500;

/** Resolves with the reason if the eviction is refused for now. */
async function tryToEvict(drain: Drain, pod: Pod): Promise<string | undefined> {
  try {
    await evict(targetOf(drain.pods, pod), pod.metadata.uid);
  } catch (caught) {
    const error = ApiError.from(caught);
    // The cause names the disruption budget.
    if (isTransient(error)) return error.causes[0] ?? error.message;
    if (error.code !== 404 && error.code !== 409) throw error;
  }
}

/** Resolves when the pods have left, with the number of new ones that have come despite the cordon. */
export async function drainNode(drain: Drain): Promise<number> {
  await patch(drain.node, "merge", { spec: { unschedulable: true } });
  let present = await podsOn(drain);
  const remaining: Progress["remaining"] = new Map(present.map(({ metadata }) => [metadata.uid, undefined]));
  const total = remaining.size;
  const report = () => drain.onProgress({ total, remaining: new Map(remaining) });
  report();

  const round = async () => {
    for (const pod of present.filter(({ metadata }) => remaining.has(metadata.uid) && !metadata.deletionTimestamp)) {
      if (!drain.mayEvict(pod)) continue;
      await checkStillWanted(drain);
      remaining.set(pod.metadata.uid, await tryToEvict(drain, pod));
    }
    report();

    await sleep(RETRY_MS, drain.stop);
    await checkStillWanted(drain);
    present = await podsOn(drain);
    for (const uid of remaining.keys()) {
      if (!present.some(({ metadata }) => metadata.uid === uid)) remaining.delete(uid);
    }
    report();
  };
  while (remaining.size > 0) {
    try {
      await round();
    } catch (error) {
      // Draining a master's machine may come with an election.
      if (!isTransient(ApiError.from(error)) || drain.stop.aborted) throw error;
      await sleep(RETRY_MS, drain.stop);
    }
  }
  return present.length;
}
