// Draining a node that has no agent, so that its pods keep the status that they are given.

import assert from "node:assert/strict";

import { DEMO, eventually, object } from "./cluster.mjs";
import { act, checkAccessible, exactly } from "./page.mjs";

const NODE = "/api/v1/nodes/drained";
const PODS = "/api/v1/namespaces/drain/pods";
const LONG_NAME = "a-name-as-long-as-those-that-a-helm-chart-makes-92x2z";

async function prepare(cluster) {
  const volumes = [{ name: "v", persistentVolumeClaim: { claimName: "data" } }];
  const spec = { nodeName: "drained", terminationGracePeriodSeconds: 0, tolerations: [{ operator: "Exists" }], containers: [{ name: "app", image: DEMO }] };
  const selector = (app) => ({ matchLabels: { app } });
  const set = (app, more) => {
    const template = { metadata: { labels: { app } }, spec: { ...spec, ...more } };
    return object("apps/v1", "ReplicaSet", `drain/${app}`, { spec: { selector: selector(app), template } });
  };
  const matchExpressions = [{ key: "kubernetes.io/hostname", operator: "In", values: ["drained"] }];
  const volume = {
    capacity: { storage: "1Mi" },
    accessModes: ["ReadWriteOnce"],
    local: { path: "/mnt/drained" },
    claimRef: { namespace: "drain", name: "data" },
    nodeAffinity: { required: { nodeSelectorTerms: [{ matchExpressions }] } },
  };
  await cluster.create(
    object("v1", "Namespace", "drain"),
    object("v1", "Node", "drained", { metadata: { labels: { "kontiki.io/simulated": "true" } } }),
    object("v1", "PersistentVolume", "drained", { spec: volume }),
    object("policy/v1", "PodDisruptionBudget", "drain/keep-one", { spec: { minAvailable: 1, selector: selector("guarded") } }),
    set("guarded", { volumes }),
    set(LONG_NAME),
  );
  const guarded = await eventually(async () => (await cluster.api("GET", `${PODS}?labelSelector=app=guarded`)).items[0].metadata.name);
  await cluster.api("PATCH", `${PODS}/${guarded}/status`, { status: { phase: "Running" } });
  return guarded;
}

/** In a laptop's window, the names of a node's pods keep their ends, and its status does not break within a word. */
async function checkLayout(page, origin) {
  await page.setViewportSize({ width: 1280, height: 800 });
  await page.goto(`${origin}/resources/nodes/-/drained/pods`);
  const name = page.getByRole("cell", { name: LONG_NAME });
  await eventually(async () => assert.ok(await name.evaluate((it) => it.scrollWidth <= it.clientWidth), "the end of the name is cut off"));
  assert.equal(await name.evaluate((it) => getComputedStyle(it).fontVariantLigatures), "none");
  assert.equal(await page.getByRole("columnheader", exactly("Node")).count(), 0);

  await page.getByRole("link", exactly("Summary")).click();
  const status = page.getByRole("region", exactly("Details")).getByText(/,SchedulingDisabled$/);
  const lines = await status.evaluate((it) => {
    const range = document.createRange();
    range.selectNode([...it.childNodes].findLast(({ textContent }) => textContent));
    return [range.toString(), range.getClientRects().length];
  });
  assert.deepEqual(lines, ["SchedulingDisabled", 1]);
  await page.setViewportSize({ width: 1360, height: 860 });
}

export async function checkDrain(cluster, page, origin) {
  const guarded = await prepare(cluster);
  const dialog = page.getByRole("dialog");
  const drain = () => dialog.getByRole("button", exactly("Drain")).click();
  await page.goto(`${origin}/resources/nodes/-/drained`);
  await act(page, "Drain");
  for (const text of ["Drain cordons the node, and evicts 2 pods", "The node is not ready", "Its local volume data cannot move"]) await dialog.getByText(text).waitFor();

  // Each evicted pod is replaced on the same node.
  await drain();
  for (const text of ["1 of 2 pods gone", "The disruption budget keep-one"]) await dialog.getByText(text).waitFor();
  await checkAccessible(page);
  await cluster.api("PATCH", NODE, { spec: { unschedulable: null } });
  await dialog.getByText("somebody uncordoned the node").waitFor();
  await dialog.getByText("Drain cordons the node, and evicts 2 pods").waitFor();

  await cluster.api("DELETE", "/apis/policy/v1/namespaces/drain/poddisruptionbudgets/keep-one");
  await drain();
  // A pod with a claim waits for its node to confirm that it has stopped.
  await dialog.locator("li", { hasText: guarded }).getByText("Terminating").waitFor();
  await cluster.api("DELETE", `${PODS}/${guarded}?gracePeriodSeconds=0`);
  await page.getByText("Drained drained.").waitFor();

  await checkLayout(page, origin);
  await page.goto(`${origin}/?namespace=default`);
  for (const path of ["/api/v1/namespaces/drain", "/api/v1/persistentvolumes/drained", NODE]) await cluster.api("DELETE", path);
}
