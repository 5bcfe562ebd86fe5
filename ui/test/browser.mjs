// The dashboard in Chromium, against `kontiki up`. It needs root: tools/ui test PROGRAM

import assert from "node:assert/strict";
import { mkdir, readFile, writeFile } from "node:fs/promises";
import { join } from "node:path";
import { fileURLToPath } from "node:url";

import { breakThings, checkCauses } from "./causes.mjs";
import { Cluster, eventually, object } from "./cluster.mjs";
import { checkDrain } from "./drain.mjs";
import { checkFailover } from "./failover.mjs";
import { checkLogSearch, checkPalette } from "./finding.mjs";
import { checkReadiness, checkRoutes } from "./objects.mjs";
import { checkAccessible, launch, profile, violations } from "./page.mjs";
import { checkStrangers } from "./strangers.mjs";
import { byKeyboard, byMouse } from "./talk.mjs";
import { checkCreate, checkEdit, checkHeldRollouts, checkYaml, prepareWidgets } from "./writing.mjs";

const TARGET = fileURLToPath(new URL("../../target", import.meta.url));
const RBAC = "rbac.authorization.k8s.io";
const MARKUP = "<img src=x onerror=alert(1)>";
const ESCAPE = "\u001b[31mred";

async function step(name, run) {
  const started = Date.now();
  console.log(`-- ${name}`);
  await run();
  console.log(`   ok in ${((Date.now() - started) / 1000).toFixed(1)} s`);
}

async function prepare(cluster) {
  await cluster.run("image", "import", join(TARGET, "tools/images/busybox.tar"));
  const command = ["sh", "-c", 'echo "$0"; exec sleep 3600', `${MARKUP} ${ESCAPE}`];
  await cluster.create(
    object("v1", "Pod", "default/shell", {
      metadata: { annotations: { note: `${MARKUP} ${ESCAPE}` } },
      spec: { containers: [{ name: "shell", image: "busybox:1", command }] },
    }),
    object("v1", "Secret", "default/password", { stringData: { word: "swordfish" } }),
    object(`${RBAC}/v1`, "ClusterRole", MARKUP),
    object(`${RBAC}/v1`, "ClusterRoleBinding", "viewer", { roleRef: { kind: "ClusterRole", name: "view" }, subjects: [{ kind: "User", name: "viewer" }] }),
  );
  await prepareWidgets(cluster);
  await breakThings(cluster);
}

/** Starts `kontiki ui` as a user does, with a script in place of the desktop's browser. */
async function startUi(cluster) {
  assert.match(cluster.greeting, / ui\n/);
  const script = join(cluster.scratch, "browser");
  await writeFile(script, '#!/bin/sh\necho "$1" >"$0.new" && mv "$0.new" "$0.link"\n', { mode: 0o755 });
  const ui = await cluster.ui([], { BROWSER: script });
  return { ui, link: await eventually(async () => (await readFile(`${script}.link`, "utf8")).trim()) };
}

async function checkProblems(page, origin) {
  await page.goto(`${origin}/?namespace=kube-system`);
  await page.getByText("No problems found in namespace kube-system.").waitFor();
  await page.getByText(/^Checked \d+s ago$/).waitFor();
  await page.goto(`${origin}/?namespace=broken`);
  const problems = page.getByRole("region", { name: "Problems" });
  await problems.getByText("broken/stuck").first().click();
  await problems.getByText("kontiki image import").first().waitFor();
  const bare = "Pod default/shell has no controller to replace it";
  const machine = page.getByRole("region", { name: "What if this machine dies?" }).locator("details", { hasText: bare });
  await machine.locator("summary").click();
  await machine.getByRole("listitem").getByText(bare).waitFor();
  await checkAccessible(page);
  await page.emulateMedia({ colorScheme: "dark" });
  await checkAccessible(page);
  await page.setViewportSize({ width: 390, height: 800 });
  await page.goto(`${origin}/resources/pods/broken/crashing`);
  await page.getByRole("region", { name: "Why it is not healthy" }).getByText("exits with code 3").first().waitFor();
  await checkAccessible(page);
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), "the page is wider than a phone");
  await page.setViewportSize({ width: 1360, height: 860 });
  await page.emulateMedia({ colorScheme: "light" });

  await page.evaluate(() => document.querySelector("main").append(document.createElement("button")));
  assert.match((await violations(page)).join(), /button-name/, "axe misses a planted fault");
}

async function checkText(cluster, page, origin) {
  const { uid } = (await cluster.api("GET", "/api/v1/namespaces/default/pods/shell")).metadata;
  const involvedObject = { apiVersion: "v1", kind: "Pod", namespace: "default", name: "shell", uid };
  const event = { involvedObject, type: "Warning", reason: "Test", message: `${MARKUP} ${ESCAPE}`, lastTimestamp: new Date().toISOString().replace(/\.\d+/, "") };
  await cluster.create(object("v1", "Event", "default/markup", event));
  const tabs = ["", "/logs", "/events", "/yaml"].map((tab) => `pods/default/shell${tab}`);
  for (const view of [...tabs, `clusterroles.${RBAC}?q=onerror`, `clusterroles.${RBAC}/-/${encodeURIComponent(MARKUP)}/history`]) {
    await page.goto(`${origin}/resources/${view}`);
    await page.getByRole("main").getByText(MARKUP).first().waitFor({ state: "attached" });
    const text = await page.getByRole("main").textContent();
    const shown = view.endsWith("/logs") ? "> red" : "[31mred";
    assert.ok(!text.includes("\u001b") && (!tabs.includes(view) || text.includes(shown)), `${view}: ${text}`);
    assert.equal(await page.locator('img[src="x"]').count(), 0, view);
    if (/yaml|\?q/.test(view)) await checkAccessible(page);
  }
  const printed = await cluster.run("history", "pod/shell");
  assert.ok(printed.includes("[31mred") && !printed.includes("\u001b"), printed);
}

async function checkPodTraffic(cluster, page, origin) {
  const paths = [{ kind: "relayed", via: "w1", count: 1, nodes: [MARKUP] }, { kind: "down", count: 1, nodes: ["w3"] }];
  const annotations = { "kontiki.io/network": '{"port":51830,"nat":"192.0.2.7"}', "kontiki.io/paths": JSON.stringify({ paths }) };
  await cluster.create(object("v1", "Node", "remote", { metadata: { annotations, labels: { "kontiki.io/simulated": "true" } } }));
  await page.goto(`${origin}/resources/nodes/-/remote`);
  const card = page.getByRole("region", { name: "Pod traffic" });
  for (const text of ["Relayed via w1", MARKUP, "Down", "192.0.2.7", "Out of date"]) await card.getByText(text).waitFor();
  await checkAccessible(page);
  await page.goto(`${origin}/resources/nodes`);
  await page.getByRole("cell", { name: "clear", exact: true }).first().waitFor();
}

/** No agent reports for the node `remote`, so its pod keeps its status as after a power cut. */
async function checkLostNode(cluster, page, origin) {
  const [path, container] = ["/api/v1/namespaces/default/pods/stranded", { name: "app", image: "busybox:1" }];
  await cluster.create(object("v1", "Pod", "default/stranded", { spec: { nodeName: "remote", containers: [container] } }));
  const containerStatuses = [{ ...container, imageID: "", restartCount: 0, ready: true, state: { running: {} } }];
  await cluster.api("PATCH", `${path}/status`, { status: { phase: "Running", containerStatuses } });
  await page.goto(`${origin}/?namespace=default`);
  const nodes = page.getByRole("region", { name: "Nodes" });
  await nodes.locator('.bad[title^="default/stranded: Running"]').waitFor();
  await nodes.locator('.good[title="default/shell: Running"]').waitFor();
  await nodes.getByText("1 pod, 1 not ready").waitFor();
  await cluster.api("DELETE", `${path}?gracePeriodSeconds=0`);
  await cluster.api("DELETE", "/api/v1/nodes/remote");
}

async function checkSecret(cluster, page, origin) {
  const isShown = (text) => /swordfish|c3dvcmRmaXNo/.test(text);
  for (const [tab, text] of [["/yaml", "word:"], ["/history", "hidden value 1"], ["", "Reveal"]]) {
    await page.goto(`${origin}/resources/secrets/default/password${tab}`);
    await page.getByRole("main").getByText(text).first().waitFor();
    assert.ok(!isShown(await page.content()), tab);
  }
  await page.getByRole("button", { name: "Reveal word" }).click();
  await page.getByText("swordfish").waitFor();
  await page.goto(origin);
  await cluster.api("DELETE", "/api/v1/namespaces/default/secrets/password");
  const history = await cluster.run("history", "secret/password");
  assert.ok(/: created at .*: deleted at /s.test(history) && !isShown(history), history);
  assert.ok(isShown(await cluster.run("history", "secret/password", "--reveal")));
}

/** Another user's dashboard, in a profile of their own. */
async function logInAs(cluster, browser, name) {
  const kubeconfig = join(cluster.scratch, name);
  await writeFile(kubeconfig, await cluster.run("kubeconfig", "--dir", cluster.dir, "--user", name));
  const [ui, user] = [await cluster.ui(["--no-browser", "--kubeconfig", kubeconfig]), await profile(browser)];
  return { kubeconfig, ui, user, page: await user.open(await ui.link()) };
}

async function checkTenant(cluster, browser) {
  await cluster.create(object(`${RBAC}/v1`, "RoleBinding", "typed/tenant", { roleRef: { kind: "ClusterRole", name: "view" }, subjects: [{ kind: "User", name: "tenant" }] }));
  const { ui, user, page } = await logInAs(cluster, browser, "tenant");
  await page.getByText("You do not have permission to see their state").waitFor();
  await page.goto(`${ui.origin}/resources/namespaces/-/typed?namespace=typed`);
  await page.getByRole("region", { name: "Details" }).getByText("Active").waitFor();
  await page.getByRole("button", { name: "Go to" }).click();
  await page.getByRole("combobox", { name: "Go to" }).fill("a0-redis");
  await page.getByRole("option").getByText("ConfigMap in typed").waitFor();
  user.checkErrors();
  await page.close();
  ui.child.kill();
}

async function checkViewer(cluster, browser) {
  const { kubeconfig, ui, user: viewer, page } = await logInAs(cluster, browser, "viewer");
  await page.getByText("You do not have permission to see their state").waitFor();
  await page.getByText("Not checked: masters: ").waitFor();
  for (const view of ["deployments.apps/default/web", "pods/default/shell"]) {
    await page.goto(`${ui.origin}/resources/${view}`);
    await page.getByRole("link", { name: "Logs", exact: true }).waitFor();
    await viewer.knowsRights(page);
    assert.deepEqual(await page.getByRole("group", { name: "Actions" }).getByRole("button").allInnerTexts(), [], view);
    assert.equal(await page.getByRole("link", { name: /^(Create|Terminal)$/ }).count(), 0, view);
  }
  for (const view of ["pods/default/shell/terminal", "secrets?namespace=default"]) {
    await page.goto(`${ui.origin}/resources/${view}`);
    await page.getByText("No permission").waitFor();
  }
  await assert.rejects(cluster.run("history", "secret/password", "--kubeconfig", kubeconfig), { stderr: /"viewer" cannot get/ });
  viewer.checkErrors();
  await page.close();
  ui.child.kill();
}

async function run(cluster, browser) {
  await prepare(cluster);
  const [{ ui, link }, user] = [await startUi(cluster), await profile(browser)];
  const page = await user.open(link);
  const check = (name, run, ...codes) => step(name, () => run().then(() => user.checkErrors(...codes)));
  await check("the link logs in", async () => {
    await page.getByText(/leads term/).waitFor();
    assert.equal(new URL(page.url()).hash, "");
  });
  await check("a first session by mouse", () => byMouse(cluster, page));
  await check("the causes of real faults", () => checkCauses(cluster));
  await check("problems in the page, also dark and narrow", () => checkProblems(page, ui.origin));
  await page.goto(`${ui.origin}/?namespace=default`);
  await cluster.api("DELETE", "/api/v1/namespaces/broken");
  await check("a first session by keyboard", () => byKeyboard(cluster, page));
  await check("markup and escape sequences stay text", () => checkText(cluster, page, ui.origin));
  await check("a node shows its paths", () => checkPodTraffic(cluster, page, ui.origin));
  await check("the pods of a lost node are not green", () => checkLostNode(cluster, page, ui.origin));
  await check("a pod is green only while it is ready, and its list fits", () => checkReadiness(cluster, page, ui.origin));
  await check("routes, endpoints and the users of a claim", () => checkRoutes(cluster, page, ui.origin, MARKUP));
  await check("a Secret is hidden until asked for", () => checkSecret(cluster, page, ui.origin));
  await check("YAML means what it means to the API", () => checkYaml(cluster, page, ui.origin), 400);
  await check("Create updates what it has made", () => checkCreate(cluster, page, ui.origin));
  await check("Edit keeps concurrent changes", () => checkEdit(cluster, page, ui.origin), 409);
  await check("a held rollout is not called one", () => checkHeldRollouts(cluster, page, ui.origin));
  await check("the palette and the filter find what exists", () => checkPalette(cluster, page, ui.origin));
  await check("the logs are searched as they are shown", () => checkLogSearch(cluster, page, ui.origin));
  await check("a drain ends, and says what holds it up", () => checkDrain(cluster, page, ui.origin), 429);
  await check("a tenant opens their own Namespace", () => checkTenant(cluster, browser));
  await check("a viewer is offered no action", () => checkViewer(cluster, browser));
  await check("strangers get nothing", async () => {
    const { authorization } = (await page.waitForRequest("**/ui/masters")).headers();
    await checkStrangers(browser, ui, authorization.replace("Bearer ", ""), link);
  });
  await page.close();
  await check("masters die under open pages", () => checkFailover(cluster, user, ui.origin));
}

/** Saves a picture of each open page, for whoever reads the failure. */
async function savePages(browser) {
  const directory = join(TARGET, "ui-failure");
  await mkdir(directory, { recursive: true });
  for (const [index, page] of browser.contexts().flatMap((context) => context.pages()).entries()) {
    await page.screenshot({ path: join(directory, `${index}.png`) });
    console.error(`${join(directory, `${index}.png`)} is ${page.url()}:\n${(await page.locator("body").innerText()).slice(0, 2000)}`);
  }
}

await Cluster.with(process.argv[2], ["--masters", "3", "--workers", "1"], async (cluster) => {
  const browser = await launch();
  try {
    await run(cluster, browser);
  } catch (error) {
    await savePages(browser).catch(console.error);
    throw error;
  } finally {
    await browser.close();
  }
});
