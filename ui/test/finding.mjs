// What exists is found: by the palette, the sidebar, a list's filter and the search of the logs.

import assert from "node:assert/strict";

import { object } from "./cluster.mjs";
import { checkAccessible, exactly } from "./page.mjs";

/** It needs the namespace `typed` with its Widgets. */
export async function checkPalette(cluster, page, origin) {
  const names = [...Array.from({ length: 44 }, (_, index) => `a${index}-redis`), "redis"];
  await cluster.create(...names.map((name) => object("v1", "ConfigMap", `typed/${name}`)));
  await page.goto(`${origin}/resources?namespace=default`);
  const custom = page.getByRole("list", exactly("Custom resources")).getByRole("link");
  await custom.last().getByText(/^\d+ more$/).waitFor();
  assert.equal(await custom.first().innerText(), "Widgets");

  await page.getByRole("button", { name: "Go to" }).click();
  const input = page.getByRole("combobox", exactly("Go to"));
  await input.fill("no-such-name");
  await page.getByText("Nothing that you may list has that name.").waitFor();
  await input.fill("awkward");
  await page.getByRole("option").getByText("Widget in typed").waitFor();
  await input.fill("redis");
  await page.getByText("the best 40 of 45 matches").waitFor();
  await checkAccessible(page);
  await input.press("Enter");
  await page.waitForURL("**/configmaps/typed/redis?namespace=typed");

  await page.goto(`${origin}/resources/configmaps?namespace=typed&q=redis`);
  await cluster.api("DELETE", "/api/v1/namespaces/typed/configmaps/redis");
  await page.getByRole("link", exactly("a0-redis")).waitFor();
  await page.getByRole("link", exactly("history of redis")).click();
  await page.getByRole("list", exactly("Revisions")).getByText("Deleted").waitFor();
}

export async function checkLogSearch(cluster, page, origin) {
  const containers = [{ name: "app", image: "busybox:1", command: ["echo", "\u001b[32mall\u001b[0m done"] }];
  await cluster.create(object("batch/v1", "Job", "typed/quiet", { spec: { template: { spec: { restartPolicy: "Never", containers } } } }));
  await page.goto(`${origin}/resources/jobs.batch/typed/quiet/logs?q=all+done`);
  await page.getByRole("log").getByText("all done").waitFor();
  await page.getByRole("searchbox").fill("quiet");
  await page.getByText("No line matches").waitFor();
}
