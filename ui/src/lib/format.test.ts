// Durations, quantities and control characters.

import assert from "node:assert/strict";
import { test } from "node:test";

import { bytes, cores, duration, parseDuration, printable, quantity } from "./format";

test("durations", () => {
  const shown = [-5, 0, 59, 125, 1020, 12_000, 800_000].map((seconds) => duration(seconds * 1000));
  assert.deepEqual(shown, ["0s", "0s", "59s", "2m5s", "17m", "3h20m", "9d"]);
  assert.equal(parseDuration("3h20m"), 12_000_000);
  assert.equal(parseDuration("<unknown>"), undefined);
});

test("quantities", () => {
  assert.deepEqual(
    ["250m", "2", "1Ki", "1k", "1e3", "1E", "junk", ""].map(quantity),
    [0.25, 2, 1024, 1000, 1000, 1e18, 0, 0],
  );
  assert.deepEqual([0, 1536, 2 ** 30].map(bytes), ["0 B", "1.5 KiB", "1 GiB"]);
  assert.deepEqual([0.0004, 0.25, 1, 2.5].map(cores), ["0.4m", "250m", "1 core", "2.5 cores"]);
});

test("control characters become visible", () => {
  assert.equal(printable("\x1b[31m<b>\r\u202e\x9b\tä\n"), "\\x1b[31m<b>\\x0d\\u202e\\x9b\tä\n");
});
