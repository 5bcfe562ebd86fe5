// Objects as YAML, and the difference between two of them. Only views that need it load this.
// Nothing here reads YAML. Text is written bare or as a block only where no reader can take it for something else.

import { structuredPatch } from "diff";

import type { KubeObject } from "../api/types";
import type { DiffLine } from "../components/Diff";
import { compare } from "./format";
import { isMap, type Json } from "./patch";

/** Control characters except tab and newline, other line separators, and marks that an editor would not show. */
const ESCAPED = /(?![\t\n])[\p{Cc}\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff]/gu;
const BARE = /^[\p{L}\p{N}_/.$(-][\p{L}\p{N}\p{M}\p{P}\p{S} ]*$/u;
const SYNTAX = /^(-( |$)|---|\.\.\.)|: | #|[: ]$/;
/** The booleans, null, numbers and times of any version of YAML, once underscores are removed. */
const TYPED =
  /^(y|n|yes|no|on|off|true|false|null|-?(\.?(inf|infinity|nan)|0[box][\da-f]*|[\d:]*\.?\d*(e[-+]?\d+)?)|\d{4}-\d\d?-\d\d?([t ].*)?)$/i;

function inline(text: string): string {
  if (BARE.test(text) && !SYNTAX.test(text) && !TYPED.test(text.replaceAll("_", ""))) return text;
  return JSON.stringify(text).replace(ESCAPED, (it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`);
}

/** A block would lose the blanks before its first word, and might lose a last line of blanks. */
function fitsBlock(text: string): boolean {
  const lines = text.split("\n");
  const edges = [lines[0]?.charAt(0), lines.findLast(Boolean)];
  return lines.length > 1 && edges.every((edge) => edge?.trim()) && text.search(ESCAPED) < 0;
}

function block(text: string): string[] {
  const header = text.endsWith("\n\n") ? "|+" : text.endsWith("\n") ? "|" : "|-";
  return [header, ...text.replace(/\n$/, "").split("\n")];
}

const indented = (lines: string[]): string[] => lines.map((line) => line && `  ${line}`);
const behind = (lead: string, [first, ...rest]: string[]): string[] => [`${lead} ${first}`, ...indented(rest)];
const membersOf = (value: object) => Object.entries(value).filter(([, member]) => member !== undefined);

function linesOf(value: unknown, sorted: boolean): string[] {
  if (typeof value === "string") return fitsBlock(value) ? block(value) : [inline(value)];
  if (Array.isArray(value)) return value.length > 0 ? value.flatMap((it) => behind("-", linesOf(it, sorted))) : ["[]"];
  if (!isMap(value)) return [String(value)];

  const members = membersOf(value);
  if (members.length === 0) return ["{}"];
  if (sorted) members.sort(([a], [b]) => compare(a, b));
  return members.flatMap(([key, member]: [string, unknown]) => {
    const lead = `${inline(key)}:`;
    const lines = linesOf(member, sorted);
    if (typeof member !== "object" || !member || membersOf(member).length === 0) return behind(lead, lines);
    return [lead, ...(Array.isArray(member) ? lines : indented(lines))];
  });
}

export function toYaml(value: unknown, sorted = false): string {
  return `${linesOf(value, sorted).join("\n")}\n`;
}

/** For values whose keys come in different orders. */
export function diffValues(before: unknown, after: unknown): DiffLine[] {
  return diffText(toYaml(before, true), toYaml(after, true));
}

/** Without the status and the fields that the server maintains. */
export function editable(object: KubeObject): KubeObject & Json {
  const copy = structuredClone(object) as KubeObject & Json;
  delete copy.status;
  for (const key of ["managedFields", "resourceVersion", "generation", "uid", "creationTimestamp"] as const)
    delete copy.metadata[key];
  return { apiVersion: copy.apiVersion, kind: copy.kind, ...copy };
}

export function diffText(before: string, after: string): DiffLine[] {
  const whole = (op: "+" | "-", text: string) =>
    text
      .split("\n")
      .slice(0, -1)
      .map((line) => ({ op, text: line }));
  const patch = structuredPatch("", "", before, after, "", "", { context: 4, timeout: 1000 });
  if (!patch) return [...whole("-", before), ...whole("+", after)];
  return patch.hunks.flatMap(({ lines }, index) => [
    ...(index > 0 ? [{ op: "@" as const, text: "" }] : []),
    ...lines.map((line) => ({ op: line.charAt(0) as DiffLine["op"], text: line.slice(1) })),
  ]);
}
