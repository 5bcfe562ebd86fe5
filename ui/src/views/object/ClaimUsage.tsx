// The pods that use a claim, where they mount it, and how full it is.

import { resourceById } from "../../api/discovery";
import { cell, useFeed } from "../../api/feed";
import type { KubeObject, Pod } from "../../api/types";
import { Badge, ObjectLink } from "../../components/basics";
import { FeedCard } from "../../components/FeedCard";
import { bytes, printable } from "../../lib/format";
import { request } from "../../api/http";
import { useLoad } from "../../lib/hooks";
import { podStatus } from "../../lib/objects";

/** The paths at which a pod's containers see a claim; undefined if the pod does not use it. */
function pathsOf({ metadata, spec }: Pod, claim: string): string[] | undefined {
  const names = (spec.volumes ?? [])
    .filter((it) => (it.ephemeral ? `${metadata.name}-${it.name}` : it.persistentVolumeClaim?.claimName) === claim)
    .map(({ name }) => name);
  if (names.length === 0) return undefined;
  const paths = [...spec.containers, ...(spec.initContainers ?? [])]
    .flatMap(({ volumeMounts = [], volumeDevices = [] }) => [...volumeMounts, ...volumeDevices])
    .filter(({ name }) => names.includes(name))
    .map((it) => ("mountPath" in it ? it.mountPath : it.devicePath));
  return [...new Set(paths)];
}

/** Some network file systems report 8 EiB. */
type Size = number | bigint;

interface Summary {
  pods?: { volume?: { pvcRef?: { name: string; namespace: string }; usedBytes?: Size; capacityBytes?: Size }[] }[];
}

const INTERVAL = 5000;

/** Shows nothing while the node has not measured the volume, or if the user may not read its statistics. */
function Fullness({ node, claim }: { node: string | undefined; claim: KubeObject["metadata"] }) {
  const query = { name: node ?? "" };
  const { value } = useLoad(node, (signal) => request<Summary>("/ui/node-summary", { query, signal }), INTERVAL);
  const volumes = value?.pods?.flatMap((pod) => pod.volume ?? []);
  const own = volumes?.find(({ pvcRef }) => pvcRef?.name === claim.name && pvcRef.namespace === claim.namespace);
  if (!own?.capacityBytes) return null;
  return <p>{`${bytes(Number(own.usedBytes ?? 0))} of ${bytes(Number(own.capacityBytes))} are used.`}</p>;
}

export function ClaimUsage({ object: { metadata } }: { object: KubeObject }) {
  const resource = resourceById("pods");
  const feed = useFeed<Pod>(resource && { resource, namespace: metadata.namespace });
  const items = feed.rows.flatMap((row) => {
    const pod = row.object;
    const paths = pathsOf(pod, metadata.name);
    if (!paths) return [];
    const [tone, status] = podStatus(cell(feed.columns, row, "Status"), pod);
    return (
      <li key={row.key}>
        <div class="head">
          <ObjectLink to={{ kind: "Pod", ...pod.metadata }} withKind />
          <Badge tone={tone}>{printable(status)}</Badge>
          <span class="pods">{printable(pod.spec.nodeName ?? "")}</span>
        </div>
        <p>{printable(paths.length > 0 ? `Mounted at ${paths.join(", ")}` : "No container mounts it.")}</p>
        <Fullness node={pod.spec.nodeName} claim={metadata} />
      </li>
    );
  });
  return <FeedCard title="Used by" feed={feed} items={items} empty="No pod uses it." />;
}
