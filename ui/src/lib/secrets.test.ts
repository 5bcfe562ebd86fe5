// A Secret's values in their three forms.

import assert from "node:assert/strict";
import { test } from "node:test";

import { decoded, encoded, masked } from "./secrets";
import { toYaml } from "./yaml";

const head = { apiVersion: "v1", kind: "Secret", metadata: { name: "a" } };

test("a masked Secret shows no value", () => {
  const annotations = { "kubectl.kubernetes.io/last-applied-configuration": "hunter2" };
  assert.doesNotMatch(
    toYaml(masked({ metadata: { name: "a", annotations }, data: { a: "hunter2" }, stringData: { b: "hunter2" } })),
    /hunter2/,
  );
});

test("text is shown as text, and every byte is stored again", () => {
  const data = { text: "Z3LDvMOfZQ==", binary: "/w==", marked: "77u/YQ==", empty: "" };
  const shown = decoded({ ...head, data });
  assert.deepEqual(shown, {
    ...head,
    data: { binary: "/w==" },
    stringData: { text: "grüße", marked: "\ufeffa", empty: "" },
  });
  assert.deepEqual(encoded(shown).data, data);
});

test("a value that is not text is refused, and other kinds are left alone", () => {
  const stringData = { port: 5432 as unknown as string };
  assert.throws(() => encoded({ ...head, stringData }), /stringData.port must be text: put it in quotes/);
  const custom = { ...head, apiVersion: "example.com/v1", data: { a: "YQ==" }, stringData };
  assert.deepEqual([encoded(custom), decoded(custom)], [custom, custom]);
});
