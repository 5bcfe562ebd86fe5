// The list of problems, checked again as often as its cost allows, and at once when a master goes or returns.

import { useRef } from "preact/hooks";

import type { Finding } from "../components/Causes";
import { type Loaded, useLoad } from "../lib/hooks";
import { request } from "./http";
import { silentMasters } from "./masters";

const LOOK_MS = 1000;
/** A check reads every workload, so the pause after it is this many times as long as it took. */
const PAUSE_FACTOR = 4;
const PAUSE_MIN_MS = 2000;
/** A slow response of a master that was electing must not freeze the view for minutes. */
const PAUSE_MAX_MS = 20_000;

export interface Report {
  problems: Finding[];
  total: number;
  unchecked: string[];
  /** When the check began. */
  checked: string;
  /** A master has gone or returned since then, so what it said about the masters is left out. */
  outdated?: boolean;
}

interface Check {
  namespace: string;
  /** The masters that did not respond when it began. */
  silent: string;
  nextDue: number;
  report: Report;
}

async function check(namespace: string, signal: AbortSignal): Promise<Check> {
  const started = Date.now();
  const silent = silentMasters.peek();
  const found = await request<Report>("/ui/problems", { query: { namespace }, signal });

  const pause = Math.min(PAUSE_MAX_MS, Math.max(PAUSE_MIN_MS, (Date.now() - started) * PAUSE_FACTOR));
  const report = { ...found, checked: new Date(started).toISOString() };
  return { namespace, silent, nextDue: Date.now() + pause, report };
}

function withoutMasters(report: Report): Report {
  const problems = report.problems.filter(({ object }) => object.kind !== "Cluster" || object.name !== "masters");
  return { ...report, problems, total: report.total - (report.problems.length - problems.length), outdated: true };
}

export function useProblems(namespace: string): Loaded<Report> {
  const last = useRef<Check | undefined>(undefined);
  const load = async (signal: AbortSignal) => {
    const known = last.current;
    if (known?.namespace === namespace && known.silent === silentMasters.peek() && Date.now() < known.nextDue)
      return known;
    return (last.current = await check(namespace, signal));
  };
  const { value, error } = useLoad(namespace, load, LOOK_MS);
  const isCurrent = value?.silent === silentMasters.value;
  return { value: value && (isCurrent ? value.report : withoutMasters(value.report)), error };
}
