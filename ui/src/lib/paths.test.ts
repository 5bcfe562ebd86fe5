// The network annotations of Nodes.

import assert from "node:assert/strict";
import { test } from "node:test";

import { summarize, trafficOf } from "./paths";

function summary(record: string, report: string): string {
  const annotations = { "kontiki.io/network": record, "kontiki.io/paths": report };
  return summarize(trafficOf({ metadata: { name: "w1", annotations } }));
}

test("a node's paths are counted by kind, with their relay and NAT", () => {
  const paths = [
    { kind: "encrypted", count: 20, nodes: ["m1"] },
    { kind: "relayed", via: "m1", count: 1, nodes: ["w2"] },
    { kind: "down", count: 1, nodes: ["w3"] },
  ];
  const shown = summary('{"nat":"192.0.2.7"}', JSON.stringify({ paths }));
  assert.equal(shown, "20 encrypted, 1 relayed via m1, 1 down, behind NAT");
  assert.equal(summary("{}", '{"enforced":true}'), "encrypted");
  assert.equal(summary("{}", '{"enforced":true,"problem":"no TUN"}'), "WireGuard fails");
});

test("annotations of any other shape say nothing", () => {
  const reports = ["", "null", "[]", '{"paths":7}', '{"paths":[null,{"kind":"constructor","count":1}]}'];
  for (const report of reports) assert.equal(summary('{"nat":{}}', report), "clear");
  assert.equal(summarize(trafficOf({ metadata: { name: "w1" } })), "clear");
});
