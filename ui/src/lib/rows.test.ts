// Filtering and sorting lists.

import assert from "node:assert/strict";
import { test } from "node:test";

import type { Row } from "../api/watch";
import { filterRows, printedColumn, sortRows } from "./rows";

function row(name: string, app: string, ...cells: string[]): Row {
  return {
    key: `default/${name}`,
    cells: [name, ...cells],
    object: { metadata: { name, labels: { app } } },
    received: 0,
  };
}

const rows = [
  row("web-10", "web", "Running", "1Gi", "2m"),
  row("web-2", "web", "Pending", "500Mi", "5s"),
  row("db", "db", "Running", "2Ti", "1h"),
];
const names = (found: Row[]) => found.map(({ object }) => object.metadata.name).join();

test("filters", () => {
  const found = ["web running", "!running", "app=db", "app!=db", "app=we", " ! "].map((filter) =>
    names(filterRows(rows, filter)),
  );
  assert.deepEqual(found, ["web-10", "web-2", "db", "web-10,web-2", "", "web-10,web-2,db"]);
});

test("a word with = is a selector as kubectl has them, or text", () => {
  const service = row("front", "shop", "tier=front,zone=a");
  service.object.metadata.labels = { app: "shop", team: "red" };
  const filters = ["app==db", "app=shop,team=red", "app=shop,team=blue", "app!=db,!team", "team,app!=db", "tier=front"];
  assert.deepEqual(
    filters.map((filter) => names(filterRows([...rows, service], filter))),
    ["db", "front", "", "web-10,web-2", "front", "front"],
  );
});

test("names, amounts and ages sort by value", () => {
  const by = (name: string, index: number) => names(sortRows(rows, printedColumn({ name }, index), false));
  assert.equal(by("Name", 0), "db,web-2,web-10");
  assert.equal(by("Capacity", 2), "web-2,web-10,db");
  assert.equal(by("Last Seen", 3), "web-2,web-10,db");
});

test("an age that the server printed keeps counting", () => {
  assert.deepEqual(
    rows.map((it) => printedColumn({ name: "Last Seen" }, 3).text(it, 60_000)),
    ["3m", "1m5s", "1h1m"],
  );
});
