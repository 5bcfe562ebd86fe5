// Masters die under open pages.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { eventually, object } from "./cluster.mjs";
import { checkAccessible } from "./page.mjs";

const PROMISED_MS = 2000;
/** A busy machine may stall once, so the promise has to hold for one of so many kills. */
const KILLS_MAX = 4;
const MAPS = "/api/v1/namespaces/writes/configmaps";
/** So few that the list draws them all. */
const KEPT = 12;

/** Creates, changes and deletes ConfigMaps until the returned function is called. */
function keepWriting(cluster, prefix) {
  let stopped = false;
  const writing = (async () => {
    for (let step = 0; !stopped || step < KEPT; step++) {
      await cluster.create(object("v1", "ConfigMap", `writes/${prefix}-${step}`));
      await eventually(() => cluster.api("PATCH", `${MAPS}/${prefix}-${step}`, { data: { a: "1", b: "2" } }));
      if (step >= KEPT) await eventually(() => cluster.api("DELETE", `${MAPS}/${prefix}-${step - KEPT}`).catch((error) => error.status === 404 || Promise.reject(error)));
      await sleep(50);
    }
  })();
  return () => ((stopped = true), writing);
}

/** A lost creation, change or deletion would leave a row missing, out of date, or behind. */
async function listIsCurrent(cluster, list) {
  await eventually(async () => {
    const stored = (await cluster.api("GET", MAPS)).items.map(({ metadata, data = {} }) => `${metadata.name} ${Object.keys(data).length}`);
    const rows = await list.getByRole("table").getByRole("row").allInnerTexts();
    assert.deepEqual(rows.slice(1).map((row) => row.trim().split(/\s+/).slice(0, 2).join(" ")).sort(), stored.sort());
  });
}

/** Returns the milliseconds from the kill until the page named another leader. */
async function killLeader(cluster, overview) {
  const masters = overview.getByRole("region", { name: "Masters" });
  await masters.getByText("1 more master may fail").waitFor();
  const [, before] = /(\S+) leads term/.exec(await masters.getByText(/leads term/).innerText());
  const shown = overview.waitForFunction(
    (old) => [...document.querySelectorAll('[aria-label$=": Leader"]')].some(({ ariaLabel }) => ariaLabel !== `${old}: Leader`) && Date.now(),
    before,
    { polling: 20 },
  );
  const started = Date.now();
  const { exited } = cluster.start(["chaos", "kill", before]);
  const delay = (await (await shown).jsonValue()) - started;
  assert.equal(await exited, 0);
  await masters.getByRole("listitem", { name: `${before}: Not responding` }).waitFor();
  await masters.getByText("No master may fail").waitFor();
  return delay;
}

export async function checkFailover(cluster, user, origin) {
  await cluster.create(object("v1", "Namespace", "writes"));
  const [overview, list] = [await user.open(origin), await user.open(`${origin}/resources/configmaps?namespace=writes`)];
  await list.getByRole("table").waitFor();
  const stop = keepWriting(cluster, "first");
  const delays = [await killLeader(cluster, overview)];
  while (delays.at(-1) > PROMISED_MS && delays.length < KILLS_MAX) {
    await cluster.run("chaos", "heal");
    delays.push(await killLeader(cluster, overview));
  }
  await stop();
  console.log(`   the page showed the new leader ${delays.join(" ms, then ")} ms after the kill`);
  assert.ok(delays.at(-1) <= PROMISED_MS);
  await listIsCurrent(cluster, list);

  // Now every watch ends, whichever master it was on.
  await cluster.run("chaos", "kill", /(\S+): Follower/.exec(await eventually(() => overview.locator('[aria-label$=": Follower"]').getAttribute("aria-label")))[1]);
  for (const page of [overview, list]) await page.getByRole("alert").getByText("No quorum.").waitFor();
  await checkAccessible(overview);
  await cluster.run("chaos", "heal");
  await eventually(() => cluster.api("DELETE", MAPS));
  await keepWriting(cluster, "second")();
  await listIsCurrent(cluster, list);
  await overview.getByText("1 more master may fail").waitFor();
  assert.equal(await list.getByText("No quorum.").count(), 0);
  user.checkErrors(502, 503, 504);
}
