// The columns of a list, and its rows filtered and sorted. What is derived from a row is computed once.

import { cell, cellText, type FeedQuery } from "../api/feed";
import type { Usage } from "../api/metrics";
import type { Labels } from "../api/types";
import type { ColumnDefinition, Row } from "../api/watch";
import { bytes, compare, cores, duration, naturalKey, parseDuration, quantity } from "./format";
import { summarize, trafficOf } from "./paths";

export interface Column {
  name: string;
  description?: string;
  text: (row: Row, now: number) => string;
  /** What it sorts by. */
  key: (row: Row) => string | number;
  numeric?: boolean;
  /** It is left out when the table is too wide for its window. */
  spare?: boolean;
}

/** Columns that kubectl shows only with `-o wide`, and that are worth their room here. */
const WIDE: Record<string, string[]> = {
  pods: ["IP", "Node"],
  nodes: ["Internal-IP"],
  services: ["Selector"],
  events: ["Count"],
  "deployments.apps": ["Images"],
  "statefulsets.apps": ["Images"],
  "replicasets.apps": ["Images"],
};
const TIMES = ["Last Seen", "First Seen", "Last Schedule"];
const AMOUNT = /^\d+(\.\d+)?([kMGTP]|[KMGTP]i)$/;

function memoized<T>(compute: (row: Row) => T): (row: Row) => T {
  const known = new WeakMap<Row, T>();
  return (row) => {
    let value = known.get(row);
    if (value === undefined) known.set(row, (value = compute(row)));
    return value;
  };
}

/** A column of ages that keep counting. `time` is NaN for a row that has none. */
function ageColumn(name: string, time: (row: Row) => number, otherwise: (row: Row) => string): Column {
  const since = memoized(time);
  return {
    name,
    numeric: true,
    text: (row, now) => (Number.isNaN(since(row)) ? otherwise(row) : duration(now - since(row))),
    key: (row) => -since(row) || 0,
  };
}

export function printedColumn({ name, type, description }: ColumnDefinition, index: number): Column {
  const raw = (row: Row) => cellText(row.cells[index]);
  if (type === "date" || TIMES.includes(name))
    return ageColumn(name, (row) => row.received - (parseDuration(raw(row)) ?? NaN), raw);
  const numeric = type === "integer" || type === "number" || name === "Restarts";
  // "3 (5m ago)" would go out of date.
  const text = name === "Restarts" ? (row: Row) => raw(row).replace(/ \(.*/, "") : raw;
  const key = (row: Row) =>
    numeric ? Number(text(row)) || 0 : naturalKey(AMOUNT.test(text(row)) ? String(quantity(text(row))) : text(row));
  return { name, description, numeric, text, key: memoized(key) };
}

/** The report of a node that is not ready is out of date. */
function trafficColumn(definitions: ColumnDefinition[]): Column {
  const isReady = (row: Row) => cell(definitions, row, "Status").startsWith("Ready");
  const text = memoized((row) => (isReady(row) ? summarize(trafficOf(row.object)) : ""));
  return { name: "Pod traffic", description: "How its pods reach those of other nodes.", text, key: text };
}

export function columnsOf(
  { resource, namespace: chosen, fields }: FeedQuery,
  definitions: ColumnDefinition[],
): Column[] {
  const omitted = ["Name", "Age", "Created At"];
  // It would be the same in every row.
  if (fields?.startsWith("spec.nodeName=")) omitted.push("Node");
  const printed: Column[] = definitions.flatMap((definition, index) => {
    const isShown = !definition.priority || WIDE[resource.id]?.includes(definition.name);
    return isShown && !omitted.includes(definition.name)
      ? [{ ...printedColumn(definition, index), spare: resource.id === "pods" && definition.name === "IP" }]
      : [];
  });
  if (resource.id === "nodes") printed.push(trafficColumn(definitions));
  const name: Column = {
    name: "Name",
    text: ({ object }) => object.metadata.name,
    key: memoized(({ object: { metadata } }) => `${naturalKey(metadata.name)} ${metadata.namespace ?? ""}`),
  };
  const namespace: Column = {
    name: "Namespace",
    text: ({ object }) => object.metadata.namespace ?? "",
    key: memoized(({ object: { metadata } }) => `${metadata.namespace ?? ""} ${naturalKey(metadata.name)}`),
  };
  const scope = resource.namespaced && !chosen ? [namespace] : [];
  if (resource.id === "events") {
    const rank = ({ name }: Column) => ["Object", "Type", "Reason", "Message", "Count", "Last Seen"].indexOf(name);
    const [first = name, ...rest] = printed.sort((a, b) => rank(a) - rank(b));
    return [first, ...scope, ...rest];
  }
  const age = ageColumn(
    "Age",
    ({ object }) => Date.parse(object.metadata.creationTimestamp ?? ""),
    () => "",
  );
  const isStatus = (column: Column) => column.name === "Status";
  return [name, ...printed.filter(isStatus), ...scope, ...printed.filter((column) => !isStatus(column)), age];
}

export function usageColumns(usages: Map<string, Usage>): Column[] {
  const column = (name: string, field: keyof Usage, format: (value: number) => string): Column => ({
    name,
    numeric: true,
    text: ({ key }) => (usages.has(key) ? format(usages.get(key)?.[field] ?? 0) : ""),
    key: ({ key }) => usages.get(key)?.[field] ?? -1,
  });
  return [column("CPU", "cpu", cores), column("Memory", "memory", bytes)];
}

const searchText = memoized(({ key, cells }) => `${key} ${cells.map(cellText).join(" ")}`.toLowerCase());

/** One part of a label selector: `a=b`, `a==b`, `a!=b`, `a` or `!a`. */
function requirement(text: string): (labels: Labels) => boolean {
  const [, key, operator, value] = /^([^=!]+)(!=|==?)(.*)$/.exec(text) ?? [];
  if (key !== undefined) return (labels) => (labels[key] === value) !== (operator === "!=");
  return (labels) => Object.hasOwn(labels, text.replace(/^!/, "")) !== text.startsWith("!");
}

/** Every word must occur in the row, or have a `=` and select its labels. `!` negates a word. */
export function filterRows<T extends Row>(rows: T[], filter: string): T[] {
  const tests = filter.split(/\s+/).flatMap((word) => {
    const [negated, term] = word.startsWith("!") ? [true, word.slice(1)] : [false, word];
    const lower = term.toLowerCase();
    const selector = term.includes("=") ? term.split(",").filter(Boolean).map(requirement) : undefined;
    const matches = (row: Row) =>
      searchText(row).includes(lower) || (selector?.every((holds) => holds(row.object.metadata.labels ?? {})) ?? false);
    return term ? [(row: Row) => matches(row) !== negated] : [];
  });
  return tests.length === 0 ? rows : rows.filter((row) => tests.every((test) => test(row)));
}

/** Starting from the `previous` result leaves only the changed rows to be placed. */
export function sortRows(rows: Row[], column: Column, descending: boolean, previous: Row[] = []): Row[] {
  const unplaced = new Set(rows);
  const kept = previous.filter((row) => unplaced.delete(row));
  const sign = descending ? -1 : 1;
  const keyed = [...kept, ...unplaced].map((row) => ({ row, key: column.key(row) }));
  return keyed.sort((a, b) => sign * compare(a.key, b.key) || compare(a.row.key, b.row.key)).map(({ row }) => row);
}
