// Edits as patches.

import assert from "node:assert/strict";
import { test } from "node:test";

import { conflicts, mergePatch } from "./patch";

const original = { spec: { replicas: 1, paused: true, containers: [{ image: "a" }] } };

test("a patch has only what changed", () => {
  assert.deepEqual(mergePatch(original, structuredClone(original)), {});
  assert.deepEqual(mergePatch(original, { spec: { replicas: 0, containers: [{ image: "a" }] } }), {
    spec: { replicas: 0, paused: null },
  });
  assert.deepEqual(mergePatch({ constructor: "a" }, {}), { constructor: null });
});

test("only changes to the same field conflict", () => {
  const patch = { spec: { containers: [{ image: "b" }] } };
  assert.deepEqual(conflicts(patch, original, { spec: { ...original.spec, replicas: 5 } }), []);
  assert.deepEqual(conflicts(patch, original, patch), []);
  assert.deepEqual(conflicts(patch, original, { spec: { containers: [{ image: "c" }] } }), ["spec.containers"]);
});
