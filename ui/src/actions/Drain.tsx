// The dialog that drains a node: what would be lost, how far the drain is, and what holds it up.

import { useEffect, useRef, useState } from "preact/hooks";

import { resourceById } from "../api/discovery";
import { drainNode, isEvictable, type Progress } from "../api/drain";
import { useFeed, useObject } from "../api/feed";
import type { Node, Pod, Volume } from "../api/types";
import { Badge, Notice, Toggle, Unavailable } from "../components/basics";
import { FormDialog } from "../components/overlays";
import { count, number, printable } from "../lib/format";
import { controllerOf, isReady, type Tone } from "../lib/objects";
import { fieldSelector } from "../lib/selector";
import { paused } from "../lib/time";
import type { ActionProps } from "./Delete";

const HOSTNAME = "kubernetes.io/hostname";

const hasEnded = ({ status }: Pod) => status?.phase === "Succeeded" || status?.phase === "Failed";

/** What evicting it destroys. */
function lossOf(pod: Pod): string | undefined {
  if (hasEnded(pod)) return undefined;
  if (!controllerOf(pod)) return "Nothing will replace it";
  return pod.spec.volumes?.some(({ emptyDir }) => emptyDir) ? "Its emptyDir data is lost" : undefined;
}

/** Whether only one machine can mount it. */
function isLocal({ spec }: Volume): boolean {
  const [term, ...others] = spec?.nodeAffinity?.required?.nodeSelectorTerms ?? [];
  const expressions = others.length === 0 ? (term?.matchExpressions ?? []) : [];
  return expressions.some(({ key, operator, values }) => key === HOSTNAME && operator === "In" && values?.length === 1);
}

/** Says so if the pod's replacement could only run on the same node. */
function localClaimOf(pod: Pod, localClaims: Set<string>): string | undefined {
  const claims = (pod.spec.volumes ?? []).flatMap((volume) => volume.persistentVolumeClaim?.claimName ?? []);
  const local = claims.find((name) => localClaims.has(`${pod.metadata.namespace}/${name}`));
  return local && !hasEnded(pod)
    ? `Its local volume ${local} cannot move, so it is down until you uncordon`
    : undefined;
}

/** As `namespace/name`. It is empty for a user who may not list volumes. */
function useLocalClaims(): Set<string> {
  const resource = resourceById("persistentvolumes");
  const volumes = useFeed<Volume>(resource && { resource, whole: true }).rows.map(({ object }) => object);
  return new Set(volumes.filter(isLocal).map(({ spec }) => `${spec?.claimRef?.namespace}/${spec?.claimRef?.name}`));
}

function PodList({ pods, progress }: { pods: Pod[]; progress: Progress | undefined }) {
  const localClaims = useLocalClaims();
  const notesOf = (pod: Pod): [Tone, string | undefined][] => [
    pod.metadata.deletionTimestamp ? ["busy", "Terminating"] : ["warn", progress?.remaining.get(pod.metadata.uid)],
    ["warn", lossOf(pod)],
    ["warn", localClaimOf(pod, localClaims)],
  ];
  return (
    <ul class="rows boxed" tabIndex={0} aria-label="Pods to evict">
      {pods.map((pod) => (
        <li key={pod.metadata.uid}>
          <span>
            <span class="muted">{pod.metadata.namespace}/</span>
            {pod.metadata.name}
          </span>
          {notesOf(pod).map(([tone, note]) => note && <Badge tone={tone}>{printable(note)}</Badge>)}
        </li>
      ))}
    </ul>
  );
}

export function DrainDialog({ target }: ActionProps) {
  const resource = resourceById("pods");
  const node = useObject<Node>(target).rows[0]?.object;
  const feed = useFeed<Pod>(
    resource && { resource, fields: fieldSelector({ "spec.nodeName": target.name }), whole: true },
  );
  // It is set only while the drain runs.
  const [progress, setProgress] = useState<Progress | undefined>(undefined);
  const pods = feed.rows
    .map(({ object }) => object)
    .filter((pod) => (progress ? progress.remaining.has(pod.metadata.uid) : isEvictable(pod)));
  const [acceptsLoss, setAcceptsLoss] = useState(false);
  const latest = useRef(acceptsLoss);
  latest.current = acceptsLoss;
  const stop = useRef(new AbortController()).current;
  useEffect(() => () => stop.abort(), []);

  const submit = async () => {
    if (!resource) throw new Error("The cluster serves no pods.");
    paused.value = false;
    const mayEvict = (pod: Pod) => latest.current || !lossOf(pod);
    const drain = { node: target, pods: resource, mayEvict, onProgress: setProgress, stop: stop.signal };
    const arrived = await drainNode(drain).finally(() => setProgress(undefined));
    const exception = arrived > 0 ? ` It has ${count(arrived, "new pod")} that the cordon does not keep away.` : "";
    return `Drained ${target.name}.${exception}`;
  };

  const risky = pods.filter(lossOf).length;
  const evicted = feed.loaded ? count(pods.length, "pod") : "its pods";
  const plan = node?.spec?.unschedulable ? "The node is cordoned. Drain evicts" : "Drain cordons the node, and evicts";
  return (
    <FormDialog
      title={`Drain ${target.name}`}
      confirm="Drain"
      danger
      wide
      disabled={!feed.loaded || (risky > 0 && !acceptsLoss)}
      onSubmit={submit}
    >
      <p role="status">
        {progress
          ? `Draining: ${number(progress.total - progress.remaining.size)} of ${count(progress.total, "pod")} gone.`
          : `${plan} ${evicted} as disruption budgets allow. DaemonSet pods stay.`}{" "}
        Keep this dialog open until it is done.
      </p>
      {node && !isReady(node.status) && pods.length > 0 && (
        <Notice tone="warn">
          The node is not ready, and its pods may stay Terminating until it returns. If it is certainly off, run{" "}
          <code>kubectl taint node {target.name} node.kubernetes.io/out-of-service=nodeshutdown:NoExecute</code>
        </Notice>
      )}
      {!feed.loaded && <Unavailable error={feed.error} />}
      {risky > 0 && (
        <Toggle
          label={`Also evict ${count(risky, "pod")} that will not be replaced or will lose data`}
          checked={acceptsLoss}
          onChange={setAcceptsLoss}
        />
      )}
      {pods.length > 0 && <PodList pods={pods} progress={progress} />}
    </FormDialog>
  );
}
