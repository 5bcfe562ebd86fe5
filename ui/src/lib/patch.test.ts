// Edits as patches.

import assert from "node:assert/strict";
import { test } from "node:test";

import { type Json, merge, mergePatch } from "./patch";

const original = { spec: { replicas: 1, paused: true, containers: [{ image: "a" }] } };

test("a patch has only what changed", () => {
  assert.deepEqual(mergePatch(original, structuredClone(original)), {});
  assert.deepEqual(mergePatch(original, { spec: { replicas: 0, containers: [{ image: "a" }] } }), {
    spec: { replicas: 0, paused: null },
  });
  assert.deepEqual(mergePatch({ constructor: "a" }, {}), { constructor: null });
});

test("only changes to the same field conflict", () => {
  const edited = { spec: { ...original.spec, containers: [{ image: "b" }] } };
  const onto = (spec: Json) => merge({ original, edited, current: { spec: { ...original.spec, ...spec } } });
  assert.deepEqual(onto({ replicas: 5 }), { merged: { spec: { ...edited.spec, replicas: 5 } }, conflicts: [] });
  assert.deepEqual(onto(edited.spec).conflicts, []);
  assert.deepEqual(onto({ containers: [{ image: "c" }] }).conflicts, ["spec.containers"]);
});

test("the items of a list merge by name", () => {
  const app = { name: "app", image: "a", tty: true };
  const log = { name: "log" };
  const lists = (edited: Json[], current: Json[]) => {
    const { merged, conflicts } = merge({
      original: { list: [app, log] },
      edited: { list: edited },
      current: { list: current },
    });
    return conflicts.length > 0 ? conflicts : merged.list;
  };
  const newer = { ...app, image: "b" };
  assert.deepEqual(lists([newer, log], [log, { name: "app", image: "a" }]), [log, { name: "app", image: "b" }]);
  assert.deepEqual(lists([{ name: "mine" }, app], [newer, log, { name: "theirs" }]), [
    { name: "mine" },
    newer,
    { name: "theirs" },
  ]);
  assert.deepEqual(lists([newer, log], [{ ...app, image: "c" }, log]), ["list[app].image"]);
  assert.deepEqual(lists([newer, log], [log]), ["list[app]"]);
  assert.deepEqual(lists([log], [newer, log]), ["list[app]"]);
  assert.deepEqual(lists([app, log, { name: "mine" }], [log, app]), ["list"]);
});
