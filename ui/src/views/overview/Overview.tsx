// The first page: what is broken, the masters, usage, nodes, events, and what a machine's loss would stop.

import { useMemo } from "preact/hooks";

import { discoveryError, resourceById, resources } from "../../api/discovery";
import { useFeed } from "../../api/feed";
import { parseUsage, total, useUsage } from "../../api/metrics";
import type { KubeEvent, Node } from "../../api/types";
import { Card, Toggle, Unavailable } from "../../components/basics";
import { EventList } from "../../components/EventList";
import { UsageCharts } from "../../components/UsageCharts";
import { printable } from "../../lib/format";
import { useTitle } from "../../lib/hooks";
import { listHref, namespace, parameter, setParameters } from "../../lib/router";
import { MastersCard } from "./Masters";
import { NodeLoss } from "./NodeLoss";
import { NodesCard } from "./Nodes";
import { Problems } from "./Problems";

function Events() {
  const resource = resourceById("events");
  const warnings = parameter("events") === "warnings";
  const feed = useFeed<KubeEvent>(
    resource && { resource, namespace: namespace.value, fields: warnings ? "type=Warning" : undefined, whole: true },
  );
  const aside = (
    <>
      <Toggle
        label="Warnings only"
        checked={warnings}
        onChange={(on) => setParameters({ events: on ? "warnings" : "" })}
      />
      <a href={listHref("events")}>All events</a>
    </>
  );
  return (
    <Card title="Events" aside={aside} flush>
      <div class="ticker" tabIndex={0} role="group" aria-label="Recent events">
        <EventList feed={feed} limit={30} withObject />
      </div>
    </Card>
  );
}

export function Overview() {
  useTitle("Overview");
  const resource = resourceById("nodes");
  const nodes = useFeed<Node>(resource && { resource, whole: true });
  // Those who may not see nodes get the usage of their pods.
  const ofPods = nodes.error?.code === 403;
  const usage = useUsage(
    ofPods ? { of: "pods", namespace: namespace.value } : nodes.loaded ? { of: "nodes" } : undefined,
  );
  const allocatable = useMemo(
    () =>
      total(
        nodes.rows
          .filter(({ key }) => usage.value?.has(key))
          .map(({ object }) => parseUsage(object.status?.allocatable)),
      ),
    [nodes, usage.value],
  );
  if (!resources.value && discoveryError.value) {
    return (
      <div class="page">
        <h1>Overview</h1>
        <div class="card">
          <Unavailable error={discoveryError.value} />
        </div>
        <MastersCard />
      </div>
    );
  }
  const hasMetrics = !resources.value || resourceById("nodes.metrics.k8s.io");
  return (
    <div class="page">
      <div class="title">
        <h1>Overview</h1>
        {namespace.value && (
          <span class="muted">Problems, pods and events of the namespace {printable(namespace.value)}</span>
        )}
      </div>
      <Problems />
      <MastersCard />
      {hasMetrics && (
        <UsageCharts
          usage={{ ...usage, error: usage.error ?? (ofPods ? undefined : nodes.error) }}
          bound={allocatable}
        />
      )}
      <div class="pair">
        <NodesCard nodes={nodes} usages={usage.value} />
        <Events />
      </div>
      {nodes.loaded && !ofPods && <NodeLoss />}
    </div>
  );
}
