// Masters die under open pages.

import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";

import { eventually, object } from "./cluster.mjs";
import { act, checkAccessible, exactly } from "./page.mjs";

const PROMISED_MS = 2000;
const KILLS = 3;
/** Elections take longer on a slow disk. What exceeds this is not charged to the page. */
const ELECTION_MS = 1000;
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
  // A failure is thrown when the writer is stopped.
  writing.catch(() => undefined);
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

/** Fails unless the page names another leader in time. */
async function killLeader(cluster, overview) {
  const masters = overview.getByRole("region", { name: "Masters" });
  await masters.getByText("1 more master may fail").waitFor();
  await masters.getByText(/Last good backup: \d+[sm] old/).waitFor();
  const [, killed] = /(\S+) leads term/.exec(await masters.getByText(/leads term/).innerText());
  const shown = overview.waitForFunction(
    (old) => [...document.querySelectorAll('li[aria-label$=": Leader"]')].some(({ ariaLabel }) => ariaLabel !== `${old}: Leader`) && Date.now(),
    killed,
    { polling: 20 },
  );
  const started = Date.now();
  const elect = async () => {
    await cluster.run("chaos", "kill", killed);
    // A read needs a leader.
    await eventually(() => cluster.api("GET", MAPS));
    return Date.now();
  };
  const times = await Promise.all([shown.then((time) => time.jsonValue()), elect()]);
  const [delay, elected] = times.map((time) => time - started);
  console.log(`   ${killed} was killed; the cluster had a new leader after ${elected} ms, and the page after ${delay} ms`);
  assert.ok(delay <= PROMISED_MS + Math.max(0, elected - ELECTION_MS), "the page shows the new leader too late");
  await masters.getByRole("listitem", { name: `${killed}: Not responding` }).waitFor();
  await masters.getByText("No master may fail").waitFor();
  await overview.getByRole("region", { name: "Problems" }).getByText(`master ${killed} does not respond`).first().waitFor();
}

/** Problems does not contradict the masters' card, however long its next check takes. */
async function heal(cluster, overview) {
  const { promise: healed, resolve } = Promise.withResolvers();
  await overview.route("**/ui/problems*", (route) => healed.then(() => route.continue()));
  await cluster.run("chaos", "heal");
  await overview.getByText("1 more master may fail").waitFor();
  await overview.getByRole("region", { name: "Problems" }).getByText(/master \S+ does not respond/).first().waitFor({ state: "detached" });
  resolve();
  await overview.unrouteAll({ behavior: "wait" });
}

export async function checkFailover(cluster, user, origin) {
  await cluster.create(object("v1", "Namespace", "writes"));
  const [overview, list] = [await user.open(origin), await user.open(`${origin}/resources/configmaps?namespace=writes`)];
  await list.getByRole("table").waitFor();
  // Until a master is killed, no request may fail.
  user.checkErrors();
  const stop = keepWriting(cluster, "first");
  try {
    for (let kills = 0; kills < KILLS; kills++) {
      if (kills > 0) await heal(cluster, overview);
      await killLeader(cluster, overview);
    }
  } finally {
    await stop();
  }
  await listIsCurrent(cluster, list);

  const node = await user.open(`${origin}/resources/nodes/-/w1`);
  await act(node, "Cordon");

  // Now every watch ends, whichever master it was on.
  const follower = await overview.locator('li[aria-label$=": Follower"]').first().getAttribute("aria-label");
  await cluster.run("chaos", "kill", follower.split(":")[0]);
  for (const page of [overview, list, node]) await page.getByRole("alert").getByText("No quorum.").waitFor();
  await node.getByRole("dialog").getByRole("button", exactly("Cordon")).click();
  await checkAccessible(overview);
  await node.getByText(/The outcome is unknown.* The masters have no quorum\.$/).waitFor();
  await node.close();
  await cluster.run("chaos", "heal");
  await eventually(() => cluster.api("DELETE", MAPS));
  await keepWriting(cluster, "second")();
  await listIsCurrent(cluster, list);
  await overview.getByText("1 more master may fail").waitFor();
  assert.equal(await list.getByText("No quorum.").count(), 0);
  user.checkErrors(502, 503, 504);
}
