// Chromium, and pages that record what must not happen.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { join } from "node:path";

import axe from "axe-core";
import { chromium } from "playwright-core";

import { eventually, TIMEOUT_MS } from "./cluster.mjs";

export const exactly = (name) => ({ name, exact: true });

/** Clicks one of the buttons of the object that the page shows. */
export const act = (page, name) => page.getByRole("group", exactly("Actions")).getByRole("button", exactly(name)).click();

export async function launch() {
  const onPath = process.env.PATH.split(":").map((directory) => join(directory, "chromium"));
  const executablePath = process.env.CHROMIUM ?? onPath.find(existsSync);
  if (!executablePath) throw new Error("Chromium is missing: run tools/bootstrap test, or set CHROMIUM to its path");
  return chromium.launch({ executablePath, args: ["--disable-gpu", "--disable-quic", "--no-proxy-server"], timeout: TIMEOUT_MS });
}

/** A browser profile. `errors` collects the console errors, exceptions and dialogs of all its pages. */
export async function profile(browser) {
  const context = await browser.newContext({ viewport: { width: 1360, height: 860 }, reducedMotion: "reduce" });
  context.setDefaultTimeout(TIMEOUT_MS);
  const [errors, reviews] = [[], new Set()];
  context.on("console", (message) => message.type() === "error" && errors.push(`${message.text()} at ${message.location().url}`));
  context.on("weberror", (error) => errors.push(error.error().stack));
  context.on("dialog", (dialog) => errors.push(`a dialog: ${dialog.message()}`) && dialog.dismiss());
  context.on("request", (request) => {
    if (!/^(http:\/\/127\.0\.0\.1:|data:|blob:)/.test(request.url())) errors.push(`a request for ${request.url()}`);
    if (request.url().includes("/selfsubject")) reviews.add(request);
  });
  for (const event of ["requestfinished", "requestfailed"]) context.on(event, (request) => reviews.delete(request));
  return {
    async open(url) {
      const page = await context.newPage();
      await page.goto(url);
      return page;
    },
    /** Waits until the page knows the rights that it has asked about, and has drawn the result. */
    async knowsRights(page) {
      await eventually(async () => {
        assert.equal(reviews.size, 0);
        await page.evaluate(() => new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done))));
        assert.equal(reviews.size, 0);
      });
    },
    /** Fails on any error since the last call, except the responses with these codes, which Chromium logs. */
    checkErrors(...codes) {
      const isExpected = (error) => codes.some((code) => error.startsWith(`Failed to load resource: the server responded with a status of ${code}`));
      assert.deepEqual(errors.splice(0).filter((error) => !isExpected(error)), []);
    },
  };
}

/** The serious and critical findings of axe. */
export async function violations(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(axe.source);
  const found = await page.evaluate(() => window.axe.run({ resultTypes: ["violations"] }).then(({ violations }) => violations));
  const serious = found.filter(({ impact }) => impact === "serious" || impact === "critical");
  return serious.flatMap(({ id, nodes }) => nodes.map(({ html, failureSummary }) => `${id}: ${html}\n${failureSummary}`));
}

/** A live page may change while axe looks at it, so a finding has to persist. */
export async function checkAccessible(page) {
  for (let attempt = 1; ; attempt++) {
    const found = await violations(page);
    if (found.length === 0) return;
    if (attempt === 3) assert.fail(`axe at ${page.url()}:\n${found.join("\n")}`);
  }
}
