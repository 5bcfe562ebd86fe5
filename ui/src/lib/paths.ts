// What a Node's annotations say about its pod traffic. Its agent writes them, so any text may be there.

import type { KubeObject } from "../api/types";
import { number } from "./format";
import type { Tone } from "./objects";
import { isMap, type Json } from "./patch";

const RECORD = "kontiki.io/network";
const REPORT = "kontiki.io/paths";
const GROUPS_MAX = 32;
const NAMES_MAX = 16;
const TEXT_MAX = 500;

const TONES = new Map<string, Tone>([
  ["encrypted", "good"],
  ["relayed", "good"],
  ["clear", "idle"],
  ["down", "bad"],
]);

/** The nodes that are reached in the same way. */
export interface Paths {
  /** `encrypted`, `relayed via NODE`, `clear` or `down`. */
  how: string;
  tone: Tone;
  count: number;
  /** The first names. */
  nodes: string[];
}

export interface Traffic {
  /** The node neither sends nor accepts pod traffic in the clear. */
  enforced: boolean;
  /** Empty while the node runs no WireGuard. */
  paths: Paths[];
  /** The address that the masters see the node at, if it is behind NAT. */
  nat: string;
  problem: string;
}

const text = (value: unknown): string => (typeof value === "string" ? value.slice(0, TEXT_MAX) : "");
const items = (value: unknown, max: number): unknown[] => (Array.isArray(value) ? value.slice(0, max) : []);

function annotation({ metadata }: KubeObject, key: string): Json {
  try {
    const value: unknown = JSON.parse(metadata.annotations?.[key] ?? "{}");
    return isMap(value) ? value : {};
  } catch {
    return {};
  }
}

function pathsOf(group: unknown): Paths[] {
  if (!isMap(group) || typeof group.count !== "number") return [];
  const [kind, via] = [text(group.kind), text(group.via)];
  const [tone, nodes] = [TONES.get(kind), items(group.nodes, NAMES_MAX).map(text)];
  return tone ? [{ how: via ? `${kind} via ${via}` : kind, tone, count: group.count, nodes }] : [];
}

export function trafficOf(node: KubeObject): Traffic {
  const [record, report] = [annotation(node, RECORD), annotation(node, REPORT)];
  const paths = items(report.paths, GROUPS_MAX).flatMap(pathsOf);
  return { enforced: report.enforced === true, paths, nat: text(record.nat), problem: text(report.problem) };
}

/** For a list: "2 encrypted, 1 relayed via m1, behind NAT". */
export function summarize({ enforced, paths, nat, problem }: Traffic): string {
  const parts = paths.map(({ how, count }) => `${number(count)} ${how}`);
  if (problem) parts.unshift("WireGuard fails");
  if (parts.length === 0) parts.push(enforced ? "encrypted" : "clear");
  if (nat) parts.push("behind NAT");
  return parts.join(", ");
}
