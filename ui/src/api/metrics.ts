// CPU and memory usage. The API has only current values, so the page collects the series that it draws.

import { useMemo } from "preact/hooks";

import { quantity } from "../lib/format";
import { type Loaded, useLoad } from "../lib/hooks";
import { resourceById } from "./discovery";
import { listPath, request } from "./http";
import { allowed, forbidden } from "./permissions";
import type { KubeObject, Labels } from "./types";

export interface Usage {
  cpu: number;
  memory: number;
}

export interface Sample extends Usage {
  /** Seconds since the epoch. */
  time: number;
}

export interface UsageQuery {
  of: "pods" | "nodes";
  namespace?: string;
  labels?: string;
  fields?: string;
}

interface Metrics extends KubeObject {
  usage?: Labels;
  containers?: { usage?: Labels }[];
}

export const SAMPLE_SECONDS = 5;
const SERIES_SECONDS = 1800;
const SERIES_MAX = 50;
const series = new Map<string, Sample[]>();

export function parseUsage(usage: Labels = {}): Usage {
  return { cpu: quantity(usage.cpu), memory: quantity(usage.memory) };
}

export function total(usages: Iterable<Usage>): Usage {
  const sum = { cpu: 0, memory: 0 };
  for (const { cpu, memory } of usages) {
    sum.cpu += cpu;
    sum.memory += memory;
  }
  return sum;
}

function record(key: string, usage: Usage): void {
  const time = Date.now() / 1000;
  const kept = (series.get(key) ?? []).filter(
    (sample) => sample.time > time - SERIES_SECONDS && sample.time < time - 1,
  );
  series.delete(key);
  series.set(key, [...kept, { time, ...usage }]);
  for (const oldest of [...series.keys()].slice(0, -SERIES_MAX)) series.delete(oldest);
}

/** The usage of each object by the key of its row, and the series of their sum. */
export function useUsage(
  query: UsageQuery | undefined,
  seconds = SAMPLE_SECONDS,
): Loaded<Map<string, Usage>> & { samples: Sample[] } {
  const resource = query && resourceById(`${query.of}.metrics.k8s.io`);
  const key = resource && JSON.stringify(query);
  const load = async (stop: AbortSignal) => {
    const usages = new Map<string, Usage>();
    if (!query || !resource || !key) return usages;
    const scope = { resource, namespace: query.namespace };
    if (!(await allowed("list", scope))) throw forbidden("list", scope);
    const { items } = await request<{ items?: Metrics[] }>(listPath(resource, query.namespace), {
      query: { labelSelector: query.labels, fieldSelector: query.fields },
      signal: stop,
    });
    for (const { metadata, usage, containers = [{ usage }] } of items ?? []) {
      usages.set(`${metadata.namespace ?? ""}/${metadata.name}`, total(containers.map((it) => parseUsage(it.usage))));
    }
    if (usages.size > 0) record(key, total(usages.values()));
    return usages;
  };
  const loaded = useLoad(key, load, seconds * 1000);
  return { ...loaded, samples: useMemo(() => series.get(key ?? "") ?? [], [key, loaded.value]) };
}
