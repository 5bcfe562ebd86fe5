// Splitting, resuming and merging logs.

import assert from "node:assert/strict";
import { test } from "node:test";

import { LINE_LENGTH_MAX, LINES_MAX, type LogLine, LogReader, mergeLines } from "./logBuffer";

const encode = (text: string) => new TextEncoder().encode(text);
const at = (seconds: string, text: string) => `2026-01-01T00:00:${seconds}Z ${text}\n`;
const texts = (lines: LogLine[]) => lines.map(({ text }) => text);

test("a stream may be split anywhere", () => {
  const reader = new LogReader("");
  const lines = [...encode(at("01", "grüße") + at("02", "end").trimEnd())].flatMap((byte) =>
    reader.read(Uint8Array.of(byte)),
  );
  assert.deepEqual(texts([...lines, ...reader.finish()]), ["grüße", "end"]);
});

test("a resumed stream repeats and loses nothing", () => {
  const reader = new LogReader("");
  const sent = at("01.1", "a") + at("01.25", "b") + at("01.25", "b");
  assert.deepEqual(texts(reader.read(encode(`${sent}2026-01`))), ["a", "b", "b"]);
  reader.resume();
  assert.deepEqual(texts(reader.read(encode(sent + at("01.25", "c") + at("02", "d")))), ["c", "d"]);
});

test("containers are merged by time", () => {
  const read = (text: string) => new LogReader("").read(encode(text));
  assert.deepEqual(texts(mergeLines(read(at("01", "a") + at("01.5", "c")), read(at("01.25", "b")))), ["a", "b", "c"]);
});

test("lines and their number are bounded", () => {
  const lines = new LogReader("").read(encode(at("01", "old").repeat(LINES_MAX) + at("02", "x".repeat(100_000))));
  const kept = mergeLines([], lines);
  assert.equal(kept.length, LINES_MAX);
  assert.equal(kept.at(-1)?.text, `${"x".repeat(LINE_LENGTH_MAX)}… (cut)`);
});

test("colour codes are left out, and other escape sequences stay to be shown", () => {
  const lines = new LogReader("").read(encode(at("01", "\x1b[1;32m\x1b[KINFO\x1b[m up \x1b[2J")));
  assert.deepEqual(texts(lines), ["INFO up \x1b[2J"]);
});
