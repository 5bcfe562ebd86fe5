// The reflector against a scripted server.

import assert from "node:assert/strict";
import { test } from "node:test";

import { type Page, Reflector, type WatchEvent } from "./watch";

function table(resourceVersion: string, names: string[], next?: string): Page {
  const rows = names.map((name) => ({ cells: [name], object: { metadata: { name, resourceVersion } } }));
  return { kind: "Table", metadata: { resourceVersion, continue: next }, rows };
}

/** Runs until the streams are used up. Returns the requests, and the names after each change. */
async function run(pages: Page[], streams: WatchEvent[][]) {
  const stop = new AbortController();
  const [requests, states]: [string[], string[]] = [[], []];
  const reflector: Reflector = new Reflector(
    {
      list(token) {
        requests.push(`list ${token ?? ""}`.trim());
        return Promise.resolve(pages.shift() ?? {});
      },
      canWatch: () => Promise.resolve(true),
      watch(version, onEvent) {
        requests.push(`watch ${version}`);
        streams.shift()?.forEach(onEvent);
        if (streams.length === 0) stop.abort();
        return Promise.resolve();
      },
    },
    () => states.push([...reflector.rows.values()].map(({ object }) => object.metadata.name).join()),
  );
  await reflector.run(stop.signal);
  return { requests, states, reflector };
}

test("a broken watch resumes after its last event or bookmark", async () => {
  const { requests, states, reflector } = await run(
    [table("1", ["a"])],
    [
      [{ type: "ADDED", object: table("2", ["b"]) }],
      [
        { type: "DELETED", object: table("3", ["a"]) },
        { type: "BOOKMARK", object: table("9", [""]) },
      ],
      [{ type: "ERROR", object: { code: 503, message: "no quorum" } }],
      [],
    ],
  );
  assert.deepEqual(requests, ["list", "watch 1", "watch 2", "watch 9", "watch 9"]);
  assert.deepEqual(states, ["a", "a,b", "b"]);
  assert.equal(reflector.error, undefined);
});

test("after compaction the rows are replaced in one step", async () => {
  const { requests, states } = await run(
    [table("1", ["a"], "more"), table("1", ["b"]), table("7", ["b"], "again"), table("7", ["c"])],
    [[{ type: "ERROR", object: { code: 410 } }], []],
  );
  assert.deepEqual(requests, ["list", "list more", "watch 1", "list", "list again", "watch 7"]);
  assert.deepEqual(states, ["a", "a,b", "b,c"]);
});

test("rows disappear with the permission to see them", async () => {
  const { states, reflector } = await run(
    [table("1", ["a"])],
    [[{ type: "ERROR", object: { code: 403, message: "no" } }]],
  );
  assert.deepEqual(states, ["a", ""]);
  assert.equal(reflector.error?.code, 403);
});

test("a server that prints no tables is listed by name", async () => {
  const { states } = await run([{ metadata: { resourceVersion: "1" }, items: [{ metadata: { name: "a" } }] }], [[]]);
  assert.deepEqual(states, ["a"]);
});
