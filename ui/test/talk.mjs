// A first session: create a Deployment, expose, scale, roll out, roll back, read its logs, open a terminal. By mouse, and by keyboard.

import assert from "node:assert/strict";

import { DEMO, eventually } from "./cluster.mjs";
import { act, checkAccessible, exactly } from "./page.mjs";

const NEXT = "kontiki.io/demo:2";

/** Waits until the cluster runs so many pods of this image and no others, and the page says so. */
async function rolledOut(cluster, page, name, replicas, image) {
  await eventually(async () => {
    const { metadata, spec, status } = await cluster.api("GET", `/apis/apps/v1/namespaces/default/deployments/${name}`);
    const actual = [spec.template.spec.containers[0].image, status.observedGeneration, status.replicas, status.updatedReplicas, status.readyReplicas];
    assert.deepEqual(actual, [image, metadata.generation, replicas, replicas, replicas]);
  });
  await page.getByRole("status").getByText(`${replicas}/${replicas} ready`).waitFor();
}

async function exposed(cluster, name) {
  await eventually(async () => assert.match(await cluster.api("GET", `/api/v1/namespaces/default/services/${name}:80/proxy/`), /^version: 1$/m));
}

/** The merged log has lines of two pods. */
async function logsShown(page, name) {
  await eventually(async () => {
    const text = await page.getByRole("log", exactly("Log lines")).innerText();
    assert.ok(new Set(text.match(new RegExp(`version 1 of pod ${name}-\\S+`, "g"))).size >= 2, text);
  });
}

async function runCommand(page, sum) {
  await page.getByText("Connected", { exact: true }).waitFor();
  await page.keyboard.type(`echo is-$((${sum}+1))\n`);
  await page.getByRole("group", exactly("Terminal")).getByText(`is-${sum + 1}`).waitFor();
}

export async function byMouse(cluster, page) {
  const dialog = page.getByRole("dialog");
  const confirm = async (name) => {
    await dialog.getByRole("button", exactly(name)).click();
    await dialog.waitFor({ state: "detached" });
  };
  const tab = (name) => page.getByRole("navigation", exactly("Views of this object")).getByRole("link", exactly(name)).click();

  await page.getByRole("link", exactly("Create")).click();
  await page.getByRole("textbox", exactly("Name")).fill("web");
  await checkAccessible(page);
  await page.getByRole("button", exactly("Review")).click();
  const review = page.getByRole("region", exactly("Review"));
  await review.getByText(DEMO).waitFor();
  await assert.rejects(cluster.api("GET", "/apis/apps/v1/namespaces/default/deployments/web"), { status: 404 });
  await checkAccessible(page);
  await review.getByRole("button", exactly("Create")).click();
  await rolledOut(cluster, page, "web", 1, DEMO);

  await act(page, "Expose");
  await checkAccessible(page);
  await confirm("Expose");
  await exposed(cluster, "web");
  await act(page, "Scale");
  await dialog.getByRole("spinbutton", exactly("Replicas")).fill("2");
  await confirm("Scale");
  await rolledOut(cluster, page, "web", 2, DEMO);
  await act(page, "Set image");
  await dialog.getByRole("textbox").fill(NEXT);
  await confirm("Roll out");
  await rolledOut(cluster, page, "web", 2, NEXT);
  await act(page, "Roll back");
  await confirm("Roll back");
  await rolledOut(cluster, page, "web", 2, DEMO);
  await checkAccessible(page);

  await tab("Logs");
  await logsShown(page, "web");
  await checkAccessible(page);
  await tab("History");
  await page.getByRole("list", exactly("Revisions")).getByText(NEXT).first().waitFor();
  await checkAccessible(page);

  await page.getByRole("navigation", exactly("Main")).getByRole("link", exactly("Pods")).click();
  await page.getByRole("searchbox", exactly("Filter")).fill("shell");
  await page.getByRole("table", exactly("Pods")).getByRole("link", exactly("shell")).click();
  await tab("Terminal");
  await runCommand(page, 41);
  await checkAccessible(page);

  await page.goto(new URL("/resources/deployments.apps/default/web", page.url()).href);
  await act(page, "Restart");
  await confirm("Restart");
  const { spec } = await cluster.api("GET", "/apis/apps/v1/namespaces/default/deployments/web");
  assert.ok(spec.template.metadata.annotations["kubectl.kubernetes.io/restartedAt"]);
  await rolledOut(cluster, page, "web", 2, DEMO);
}

/** Nothing here clicks or sets the focus. */
export async function byKeyboard(cluster, page) {
  const { keyboard } = page;
  const dialog = page.getByRole("dialog");
  const focused = (locator) => locator.and(page.locator(":focus"));
  const actByKey = async (name, key) => {
    await page.getByRole("group", exactly("Actions")).getByRole("button", exactly(name)).waitFor();
    await keyboard.press(key);
    await dialog.waitFor();
  };
  const submit = async (text = "") => {
    await keyboard.type(text);
    if (text) await eventually(async () => assert.equal(await dialog.locator("input:focus").inputValue(), text));
    await dialog.locator("button[type=submit]:enabled").waitFor();
    await keyboard.press("Enter");
    await dialog.waitFor({ state: "detached" });
  };
  const tabTo = async (locator) => {
    await locator.waitFor();
    for (let presses = 0; (await focused(locator).count()) === 0; presses++) {
      assert.ok(presses < 20, "Tab does not reach it");
      await keyboard.press("Tab");
    }
  };

  await page.getByRole("link", exactly("Create")).waitFor();
  await keyboard.press("+");
  await focused(page.getByRole("textbox", exactly("Name"))).waitFor();
  await keyboard.type("keys");
  await tabTo(page.getByRole("button", exactly("Review")));
  await keyboard.press("Enter");
  await focused(page.getByRole("button", exactly("Create"))).waitFor();
  await keyboard.press("Enter");
  await rolledOut(cluster, page, "keys", 1, DEMO);

  await actByKey("Expose", "x");
  await submit();
  await exposed(cluster, "keys");
  await actByKey("Scale", "s");
  await submit("2");
  await rolledOut(cluster, page, "keys", 2, DEMO);
  await actByKey("Set image", "i");
  await submit(NEXT);
  await rolledOut(cluster, page, "keys", 2, NEXT);
  await actByKey("Roll back", "u");
  await tabTo(dialog.getByRole("button", { name: "Roll back", disabled: false }));
  await submit();
  await rolledOut(cluster, page, "keys", 2, DEMO);
  await keyboard.press("l");
  await logsShown(page, "keys");

  await keyboard.type("gp");
  const pods = page.getByRole("table", exactly("Pods"));
  await pods.waitFor();
  await keyboard.press("/");
  await keyboard.type("shell");
  await pods.and(page.locator('[aria-rowcount="2"]')).waitFor();
  await keyboard.press("Enter");
  await focused(pods.getByRole("link", exactly("shell"))).waitFor();
  await keyboard.press("Enter");
  await page.getByRole("link", exactly("Terminal")).waitFor();
  await keyboard.press("s");
  await runCommand(page, 16);
  await keyboard.press("Shift+Tab");
  assert.equal(await page.getByRole("group", exactly("Terminal")).locator(":focus").count(), 0, "the terminal traps the focus");
}
