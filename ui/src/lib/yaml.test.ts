// YAML is read as kubectl reads it.

import assert from "node:assert/strict";
import { test } from "node:test";

import { masked } from "./objects";
import { diffText, diffValues, parseManifests, toYaml } from "./yaml";

const head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n";

test("scalars have the meaning that kubectl gives them", () => {
  const [object] = parseManifests(`${head}data: {mode: 0644, flag: yes, day: 2026-01-01, time: 12:30}`);
  assert.deepEqual(object?.data, { mode: 420, flag: true, day: "2026-01-01", time: "12:30" });
});

test("text survives a round trip", () => {
  const values = [
    "on",
    "n",
    "0644",
    "1e3",
    "1_000",
    "null",
    "",
    " x",
    "a\n\n",
    "2026-01-01T00:00:00Z",
    "12:30",
    "\x1b",
    "<<",
  ];
  const object = { apiVersion: "v1", kind: "ConfigMap", metadata: { name: "a" }, data: { y: values } };
  assert.deepEqual(parseManifests(toYaml(object)), [object]);
});

test("mistakes are named", () => {
  assert.equal(parseManifests(`---\n${head}---\n---\n${head}`).length, 2);
  assert.throws(() => parseManifests("# nothing"), /no object/);
  assert.throws(() => parseManifests(`${head}kind: Pod`), /line 4/);
  assert.throws(() => parseManifests(`${head}---\nkind: Pod`), /Object 2 needs an apiVersion/);
});

test("a diff has the changed lines", () => {
  assert.deepEqual(
    diffText("a\nb\n", "a\nc\n").map(({ op, text }) => op + text),
    [" a", "-b", "+c"],
  );
});

test("the order of keys is no difference", () => {
  assert.deepEqual(diffValues({ list: [{ a: 1, b: 2 }] }, { list: [{ b: 2, a: 1 }] }), []);
});

test("a masked Secret shows no value", () => {
  const annotations = { "kubectl.kubernetes.io/last-applied-configuration": "hunter2" };
  assert.doesNotMatch(
    toYaml(masked({ metadata: { name: "a", annotations }, data: { a: "hunter2" }, stringData: { b: "hunter2" } })),
    /hunter2/,
  );
});
