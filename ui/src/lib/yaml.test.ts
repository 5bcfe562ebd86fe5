// How objects are written as YAML. The browser tests check that the API's reader gets the same values back.

import assert from "node:assert/strict";
import { test } from "node:test";

import { diffText, diffValues, toYaml } from "./yaml";

test("objects look as kubectl prints them", () => {
  const containers = [{ name: "a", args: ["--port=80", ["b"]], env: [], resources: {}, tty: true, ports: undefined }];
  const expected = `spec:
  containers:
  - name: a
    args:
    - --port=80
    - - b
    env: []
    resources: {}
    tty: true
  id: 9007199254740993
  script: |
    one

      two
`;
  assert.equal(toYaml({ spec: { containers, id: 9007199254740993n, script: "one\n\n  two\n" } }), expected);
});

test("text is bare only if no reader can take it for something else", () => {
  for (const text of ["128Mi", "10.0.0.1", "kontiki.io/demo:1", "/bin/sh -c", "grüße"]) {
    assert.equal(toYaml([text]), `- ${text}\n`);
  }
  for (const text of [
    "on",
    "N",
    "0644",
    "1e3",
    "1_000",
    "0x1f",
    ".inf",
    "12:30",
    "2026-01-01",
    "",
    " \n",
    "a: b",
    "-",
  ]) {
    assert.equal(toYaml([text]), `- ${JSON.stringify(text)}\n`);
  }
  assert.equal(toYaml(["a\u2028\x85\n"]), '- "a\\u2028\\u0085\\n"\n');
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
