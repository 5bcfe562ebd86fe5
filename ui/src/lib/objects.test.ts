// What is said about a workload's rollout.

import assert from "node:assert/strict";
import { test } from "node:test";

import type { Workload } from "../api/types";
import { holdOn, rollout } from "./objects";

/** One of its three pods has the present template. */
function workload(spec: Partial<Workload["spec"]>): Workload {
  return {
    metadata: { name: "a" },
    spec: { replicas: 3, template: { spec: { containers: [] } }, ...spec },
    status: { replicas: 3, readyReplicas: 3, updatedReplicas: 1 },
  };
}

const onDelete = { updateStrategy: { type: "OnDelete" } };
const partition = (partition: number) => ({ updateStrategy: { rollingUpdate: { partition } } });

test("a new template does not always replace the pods", () => {
  const specs = [{}, { paused: true }, onDelete, { replicas: 0 }, partition(2), partition(3)];
  assert.deepEqual(
    specs.map((spec) => holdOn(workload(spec))?.all),
    [undefined, true, true, true, false, true],
  );
});

test("a workload is updating only while pods are being replaced", () => {
  assert.deepEqual(
    [{}, partition(1), partition(2), onDelete].map((spec) => rollout(workload(spec)).text),
    ["Updating, 1/3 up to date", "Updating, 1/3 up to date", "3/3 ready, 1 up to date", "3/3 ready, 1 up to date"],
  );
});
