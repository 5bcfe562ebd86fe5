// How fast the dashboard paints, and how it responds with 10,000 changing pods. It needs root: tools/ui bench PROGRAM

import { setTimeout as sleep } from "node:timers/promises";

import { Cluster, DEMO, object } from "./cluster.mjs";
import { launch, profile } from "./page.mjs";

const PODS = 10_000;
const CHANGES_PER_SECOND = 100;
const LOADS = 5;
const SCROLL_MS = 10_000;
const FILTERS = ["pod-77", "app=shop-3", "pending !pod-1", "nothing-matches"];

const pod = (index) =>
  object("v1", "Pod", `default/pod-${index}`, {
    metadata: { labels: { app: `shop-${index % 50}` } },
    spec: { schedulingGates: [{ name: "example.com/hold" }], containers: [{ name: "app", image: DEMO }] },
  });

function report(name, value, unit, limit) {
  const verdict = limit === undefined ? "" : `${value <= limit ? "within" : "OVER"} ${limit} ${unit}`;
  console.log(`${name.padEnd(52)} ${value.toFixed(0).padStart(6)} ${unit.padEnd(3)} ${verdict}`.trimEnd());
}

/** Opens the link with an empty cache. */
async function load(browser, ui) {
  const page = await (await profile(browser)).open(await ui.link());
  const timing = await page.waitForFunction(() => /leads term/.test(document.body.textContent) && performance.now(), undefined, { polling: 10 });
  await page.waitForFunction(() => performance.getEntriesByName("first-contentful-paint").length > 0);
  const figures = await page.evaluate(() => {
    const paint = performance.getEntriesByName("first-contentful-paint")[0].startTime;
    const requests = [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")];
    return { paint, bytes: requests.filter(({ startTime }) => startTime < paint).reduce((sum, { transferSize }) => sum + transferSize, 0) };
  });
  return { page, ...figures, masters: await timing.jsonValue() };
}

/** Changes a cell of one pod after another, at a fixed rate. The returned function stops, and gives the rate achieved. */
function keepChanging(cluster) {
  const [started, pending] = [Date.now(), new Set()];
  let [sent, done] = [0, 0];
  const timer = setInterval(() => {
    while (sent < ((Date.now() - started) * CHANGES_PER_SECOND) / 1000) {
      const path = `/api/v1/namespaces/default/pods/pod-${(sent * 7919) % PODS}/status`;
      const change = cluster.api("PATCH", path, { status: { conditions: null, reason: `Change${sent++}` } });
      // One that fails only lowers the rate.
      pending.add(change.then(() => done++, () => undefined));
    }
  }, 10).unref();
  return async () => {
    clearInterval(timer);
    const rate = (1000 * done) / (Date.now() - started);
    await Promise.all(pending);
    return rate;
  };
}

/** The longest task while `use` runs; Chromium reports those of 50 ms and more. */
async function longestTask(page, use) {
  await page.evaluate(() => {
    window.longTasks = [];
    window.observer ??= new PerformanceObserver((list) => window.longTasks.push(...list.getEntries().map(({ duration }) => duration)));
    window.observer.observe({ type: "longtask" });
  });
  await use();
  return page.evaluate(() => Math.max(0, ...window.longTasks));
}

async function measureList(cluster, page, origin) {
  let next = 0;
  const createRest = async () => {
    while (next < PODS) await cluster.create(pod(next++));
  };
  await Promise.all(Array.from({ length: 16 }, createRest));
  const started = Date.now();
  await page.goto(`${origin}/resources/pods?namespace=default`);
  const all = page.locator(`table[aria-rowcount="${PODS + 1}"]`);
  await all.waitFor();
  report(`list of ${PODS} pods, until complete`, Date.now() - started, "ms");

  const stop = keepChanging(cluster);
  await page.locator(".scroller").hover();
  const scrolling = await longestTask(page, async () => {
    for (const end = Date.now() + SCROLL_MS; Date.now() < end; await sleep(30)) await page.mouse.wheel(0, 1200);
  });
  const filter = page.getByRole("searchbox", { name: "Filter" });
  const filtering = await longestTask(page, async () => {
    for (const words of FILTERS) {
      await filter.pressSequentially(words, { delay: 100 });
      await all.waitFor({ state: "detached" });
      await filter.fill("");
      await all.waitFor();
    }
  });
  await page.locator("table").getByText(/^Change\d+$/).first().waitFor();
  report("changes a second meanwhile", await stop(), "");
  report("longest task while scrolling (0: all under 50 ms)", scrolling, "ms", 100);
  report("longest task while filtering", filtering, "ms", 100);
}

await Cluster.with(process.argv[2], ["--masters", "3", "--workers", "0"], async (cluster) => {
  const [browser, ui, loads] = [await launch(), await cluster.ui(), []];
  try {
    console.log(`The dashboard in Chromium ${browser.version()}, with three masters on the same machine`);
    while (loads.length < LOADS) {
      await loads.at(-1)?.page.context().close();
      loads.push(await load(browser, ui));
    }
    const median = (name) => loads.map((figures) => figures[name]).sort((a, b) => a - b)[Math.floor(LOADS / 2)];
    report(`first paint, median of ${LOADS} with an empty cache`, median("paint"), "ms", 500);
    report("transferred before it", median("bytes") / 1000, "kB", 300);
    report("until the masters are shown", median("masters"), "ms");
    await measureList(cluster, loads.at(-1).page, ui.origin);
  } finally {
    await browser.close();
  }
});
