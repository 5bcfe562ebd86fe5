// JSON with long integers.

import assert from "node:assert/strict";
import { test } from "node:test";

import { parseJson, toJson } from "./json";

test("a 64-bit integer keeps its last digit", () => {
  const text = '{"a":[9007199254740993,-9223372036854775807,5,0.5,"9007199254740993"]}';
  assert.deepEqual(parseJson(text), { a: [9007199254740993n, -9223372036854775807n, 5, 0.5, "9007199254740993"] });
  assert.equal(toJson(parseJson(text)), text);
});
