// Draining a node: cordon it, then evict its pods as their disruption budgets allow.

import { useEffect, useRef, useState } from "preact/hooks";

import { resourceById, targetOf } from "../api/discovery";
import { useFeed } from "../api/feed";
import { ApiError } from "../api/http";
import type { Pod } from "../api/types";
import { evict, patch } from "../api/writes";
import { Badge, Toggle, Unavailable } from "../components/basics";
import { FormDialog } from "../components/overlays";
import { count } from "../lib/format";
import type { Tone } from "../lib/objects";
import { fieldSelector } from "../lib/selector";
import { paused, sleep } from "../lib/time";
import type { ActionProps } from "./Delete";

const RETRY_MS = 2000;

const controllerOf = (pod: Pod) => pod.metadata.ownerReferences?.find((owner) => owner.controller);
const stays = (pod: Pod) =>
  controllerOf(pod)?.kind === "DaemonSet" || "kubernetes.io/config.mirror" in (pod.metadata.annotations ?? {});

/** What evicting it destroys. */
function lossOf(pod: Pod): string | undefined {
  if (pod.status?.phase === "Succeeded" || pod.status?.phase === "Failed") return undefined;
  if (!controllerOf(pod)) return "Nothing will replace it";
  return pod.spec.volumes?.some(({ emptyDir }) => emptyDir) ? "Its emptyDir data is lost" : undefined;
}

export function DrainDialog({ target }: ActionProps) {
  const resource = resourceById("pods");
  const feed = useFeed<Pod>(
    resource && { resource, fields: fieldSelector({ "spec.nodeName": target.name }), whole: true },
  );
  const pods = feed.rows.map(({ object }) => object).filter((pod) => !stays(pod));
  const [acceptsLoss, setAcceptsLoss] = useState(false);
  const [refusals, setRefusals] = useState(new Map<string | undefined, string>());
  const latest = useRef({ pods, acceptsLoss });
  latest.current = { pods, acceptsLoss };
  const stop = useRef(new AbortController()).current;
  useEffect(() => () => stop.abort(), []);

  const evictOne = async (pod: Pod) => {
    if (!resource || pod.metadata.deletionTimestamp || (lossOf(pod) && !latest.current.acceptsLoss)) return;
    try {
      await evict(targetOf(resource, pod), pod.metadata.uid);
    } catch (caught) {
      const error = ApiError.from(caught);
      if (error.code === 429 || error.code >= 500)
        setRefusals((last) => new Map(last).set(pod.metadata.uid, error.message));
      else if (error.code !== 404 && error.code !== 409) throw error;
    }
  };
  const submit = async () => {
    paused.value = false;
    await patch(target, "merge", { spec: { unschedulable: true } });
    do {
      for (const pod of latest.current.pods) if (!stop.signal.aborted) await evictOne(pod);
      await sleep(RETRY_MS, stop.signal);
      if (stop.signal.aborted) throw new Error("stopped before every pod was evicted. The node stays cordoned.");
    } while (latest.current.pods.length > 0);
    return `Drained ${target.name}.`;
  };
  const stateOf = (pod: Pod): [Tone, string] | undefined => {
    const note = refusals.get(pod.metadata.uid) ?? lossOf(pod);
    return pod.metadata.deletionTimestamp ? ["busy", "Terminating"] : note ? ["warn", note] : undefined;
  };

  const risky = pods.filter(lossOf).length;
  return (
    <FormDialog
      title={`Drain ${target.name}`}
      confirm="Drain"
      danger
      wide
      disabled={!feed.loaded || (risky > 0 && !acceptsLoss)}
      onSubmit={submit}
    >
      <p>
        The node is cordoned, and {feed.loaded ? count(pods.length, "pod") : "its pods"} evicted as disruption budgets
        allow. DaemonSet pods stay. Keep this dialog open until it is done.
      </p>
      {!feed.loaded && <Unavailable error={feed.error} />}
      {risky > 0 && (
        <Toggle
          label={`Also evict ${count(risky, "pod")} that will not be replaced or will lose data`}
          checked={acceptsLoss}
          onChange={setAcceptsLoss}
        />
      )}
      {pods.length > 0 && (
        <ul class="rows boxed" tabIndex={0} aria-label="Pods to evict">
          {pods.map((pod) => {
            const state = stateOf(pod);
            return (
              <li key={pod.metadata.uid}>
                <span>
                  <span class="muted">{pod.metadata.namespace}/</span>
                  {pod.metadata.name}
                </span>
                {state && <Badge tone={state[0]}>{state[1]}</Badge>}
              </li>
            );
          })}
        </ul>
      )}
    </FormDialog>
  );
}
