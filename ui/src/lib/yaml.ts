// Objects as YAML, and the difference between two of them. Only views that need it load this.

import { structuredPatch } from "diff";
import { parseAllDocuments, stringify, type Tags } from "yaml";

import type { KubeObject } from "../api/types";
import type { DiffLine } from "../components/Diff";
import { isMap, type Json } from "./patch";

/** Kubernetes reads YAML 1.1 (`yes`, `0644`), but leaves dates and times such as 12:30 as text. */
const DIALECT = {
  version: "1.1",
  customTags: (tags: Tags) =>
    tags.filter((tag) => typeof tag === "string" || !(tag.tag.endsWith(":timestamp") || tag.format === "TIME")),
} as const;

export function toYaml(value: unknown, sortMapEntries = false): string {
  return stringify(value, {
    version: "1.1",
    lineWidth: 0,
    indentSeq: false,
    aliasDuplicateObjects: false,
    sortMapEntries,
  });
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

export type Manifest = KubeObject & Json & { apiVersion: string; kind: string };

/** The objects of a file; throws an error that names the place of a mistake. */
export function parseManifests(text: string): Manifest[] {
  const values = parseAllDocuments(text, DIALECT).flatMap((document) => {
    const [problem] = [...document.errors, ...document.warnings];
    if (problem) throw new Error(`The YAML is invalid. ${problem.message}`);
    const value: unknown = document.toJS();
    if (isMap(value) && value.kind === "List" && Array.isArray(value.items)) return value.items as unknown[];
    return value === null ? [] : [value];
  });
  if (values.length === 0) throw new Error("The YAML contains no object.");
  return values.map((value, index) => {
    const place = values.length > 1 ? `Object ${index + 1}` : "The object";
    if (!isMap(value) || typeof value.apiVersion !== "string" || typeof value.kind !== "string") {
      throw new Error(`${place} needs an apiVersion and a kind.`);
    }
    if (!isMap(value.metadata) || typeof (value.metadata.name ?? value.metadata.generateName) !== "string") {
      throw new Error(`${place} needs a metadata.name.`);
    }
    return value as Manifest;
  });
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
