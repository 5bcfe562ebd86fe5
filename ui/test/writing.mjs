// Create and Edit store what was typed, and keep what others have changed.

import assert from "node:assert/strict";

import { DEMO, object } from "./cluster.mjs";
import { act, exactly } from "./page.mjs";

const CORE = "/api/v1/namespaces/typed";
const WIDGET = "/apis/widgets.test/v1/namespaces/typed/widgets";
const DEPLOYMENT = "/apis/apps/v1/namespaces/typed/deployments/app";
const base64 = (text) => Buffer.from(text).toString("base64");
const reviewOf = (page) => page.getByRole("region", exactly("Review"));

/** Scalars with a special meaning in some YAML, and every text of up to three of the characters that shape one. */
function awkwardTexts() {
  const words = "E2 e5 on N ~ null 0644 08 0o7 0x1f 1e3 1e999 1_000 +5 .inf -.inf NaN 12:30 2026-01-01 << = --- ... $(A) 1.2.3 a#b";
  const blocks = ["a\n---\nb\n", "a\n  \nb", "a\n\tb\n", "a\n\n\n", "a\n b\n \n", "# a\n", "a\r\nb", "\x1b\x7f\x85\u2028\ufeff", "\u00a0a"];
  const characters = ["", ..." \n\t-:#.a0\"'"];
  const short = characters.flatMap((a) => characters.flatMap((b) => characters.map((c) => a + b + c)));
  return [...new Set([...words.split(" "), ..."!%&*,>?@[]`{|}\\", ...blocks, ...short])];
}

/** Replaces the editor's text, or with `Control+End` adds to it, and asks for the review. */
async function type(page, text, key = "Control+a") {
  await page.getByRole("textbox", exactly("YAML")).focus();
  await page.keyboard.press(key);
  await page.keyboard.insertText(text);
  await page.getByRole("button", exactly("Review")).click();
}

async function confirm(page, button, message) {
  await reviewOf(page).getByRole("button", exactly(button)).click();
  await page.getByText(message).waitFor();
}

async function replace(page, before, after) {
  const editor = page.getByRole("textbox", exactly("YAML"));
  await editor.getByText(before).waitFor();
  const lines = await editor.locator(".cm-line").allTextContents();
  await type(page, lines.join("\n").replace(before, after));
}

/** The namespace `typed`, and the custom kind Widget. */
export async function prepareWidgets(cluster) {
  const schema = { openAPIV3Schema: { type: "object", "x-kubernetes-preserve-unknown-fields": true } };
  const versions = [{ name: "v1", served: true, storage: true, schema }];
  const spec = { group: "widgets.test", scope: "Namespaced", names: { kind: "Widget", plural: "widgets" }, versions };
  await cluster.create(
    object("v1", "Namespace", "typed"),
    object("apiextensions.k8s.io/v1", "CustomResourceDefinition", "widgets.widgets.test", { spec }),
  );
}

export async function checkYaml(cluster, page, origin) {
  const texts = awkwardTexts();
  const spec = { texts, keys: Object.fromEntries(texts.map((text) => [text, [[text], { a: text }]])), numbers: [0.5, 1e21, -1e-7] };
  await cluster.create(object("widgets.test/v1", "Widget", "typed/awkward", { spec }));
  await page.goto(`${origin}/resources/widgets.widgets.test/typed/awkward/edit`);
  await type(page, "typed: [., E2, e5, 0644, yes]\n", "Control+End");
  await confirm(page, "Apply", "Saved awkward.");
  const stored = await cluster.api("GET", `${WIDGET}/awkward`);
  assert.deepEqual([stored.spec, stored.typed], [spec, [".", "E2", "e5", 420, true]]);

  const head = "apiVersion: widgets.test/v1\nkind: Widget\nmetadata: {name: long}\n";
  await page.goto(`${origin}/create?as=yaml&namespace=typed`);
  for (const [text, message] of [["# nothing", "no object"], [`${head}kind: Pod`, "line 4"], [`${head}---\nkind: Pod`, "Object 2 needs an apiVersion"]]) {
    await type(page, text);
    await page.getByRole("alert").getByText(message).waitFor();
  }
  await type(page, `${head}base: &base {id: 9007199254740993, b: 1}\nspec: {<<: *base, b: 2}`);
  await confirm(page, "Create", "Created Widget long.");
  await page.getByText(/spec:\s+b: 2\s+id: 9007199254740993/).waitFor();
}

export async function checkCreate(cluster, page, origin) {
  const service = (port) => object("v1", "Service", "app", { spec: { ports: [{ port }] } });
  const secret = (stringData) => object("v1", "Secret", "app", { stringData });
  const deployment = (env) => {
    const template = { metadata: { labels: { app: "app" } }, spec: { containers: [{ name: "app", image: DEMO, env }] } };
    return object("apps/v1", "Deployment", "app", { spec: { replicas: 0, selector: { matchLabels: { app: "app" } }, template } });
  };
  const file = (...objects) => objects.map((it) => JSON.stringify(it)).join("\n---\n");

  await page.goto(`${origin}/create?as=yaml&namespace=default`);
  await type(page, file(service(80), secret({ pw: "first", old: "x" }), deployment([{ name: "A" }, { name: "B" }])));
  await reviewOf(page).getByText("Create Service app in default").waitFor();
  await page.getByRole("combobox", exactly("Namespace")).selectOption("typed");
  await page.getByRole("button", exactly("Review")).click();
  await reviewOf(page).getByText("Create Service app in typed").waitFor();
  await confirm(page, "Create", "Applied 3 objects.");

  await page.goto(`${origin}/create?as=yaml&namespace=typed`);
  await type(page, file(service(81), secret({ pw: "first" }), deployment([{ name: "A" }]), object("v1", "ConfigMap", "app", { data: { a: "mine" } })));
  await reviewOf(page).waitFor();
  await cluster.create(object("v1", "ConfigMap", "typed/app", { data: { a: "theirs" } }));
  await confirm(page, "Apply", "The ConfigMap app exists by now.");
  assert.equal(await page.getByText("Nothing has changed yet").count(), 0);
  assert.deepEqual((await cluster.api("GET", `${CORE}/services/app`)).spec.ports.map(({ port }) => port), [81]);
  assert.deepEqual((await cluster.api("GET", `${CORE}/secrets/app`)).data, { pw: base64("first") });
  assert.deepEqual((await cluster.api("GET", DEPLOYMENT)).spec.template.spec.containers[0].env, [{ name: "A" }]);
  assert.deepEqual((await cluster.api("GET", `${CORE}/configmaps/app`)).data, { a: "theirs" });

  await page.getByRole("button", exactly("Back")).click();
  await page.getByRole("button", exactly("Review")).click();
  await confirm(page, "Apply", "Applied 4 objects.");
}

/** It edits the objects of `checkCreate`. */
export async function checkEdit(cluster, page, origin) {
  await page.goto(`${origin}/resources/secrets/typed/app/edit`);
  await page.getByRole("button", exactly("Reveal and edit")).click();
  await replace(page, "pw: first", "pw: mine");
  await reviewOf(page).locator("ins", { hasText: "pw: mine" }).waitFor();
  await cluster.api("PATCH", `${CORE}/secrets/app`, { stringData: { pw: "theirs" } });
  await confirm(page, "Apply", "Somebody else changed data.pw");
  assert.deepEqual((await cluster.api("GET", `${CORE}/secrets/app`)).data, { pw: base64("theirs") });
  await cluster.api("PATCH", `${CORE}/secrets/app`, { stringData: { pw: "first", other: "theirs" } });
  await confirm(page, "Apply", "Saved app.");
  assert.deepEqual((await cluster.api("GET", `${CORE}/secrets/app`)).data, { pw: base64("mine"), other: base64("theirs") });

  await page.goto(`${origin}/resources/deployments.apps/typed/app/edit`);
  await replace(page, DEMO, "mine:1");
  await reviewOf(page).waitFor();
  const containers = [{ name: "app", image: DEMO, env: [{ name: "A", value: "theirs" }] }];
  await cluster.api("PATCH", DEPLOYMENT, { spec: { paused: true, template: { spec: { containers } } } });
  await confirm(page, "Apply", "Saved app.");
  const [{ image, env }] = (await cluster.api("GET", DEPLOYMENT)).spec.template.spec.containers;
  assert.deepEqual([image, env], ["mine:1", containers[0].env]);
}

/** The Deployment of `checkEdit` is paused. */
export async function checkHeldRollouts(cluster, page, origin) {
  const dialog = page.getByRole("dialog");
  await page.goto(`${origin}/resources/deployments.apps/typed/app`);
  await act(page, "Set image");
  await dialog.getByRole("textbox").fill(DEMO);
  await dialog.getByRole("button", exactly("Set image")).click();
  await page.getByText("Changed the pod template of app. Its rollout is paused").waitFor();

  const { selector, template } = (await cluster.api("GET", DEPLOYMENT)).spec;
  template.spec.nodeSelector = { no: "node" };
  await cluster.create(object("apps/v1", "DaemonSet", "typed/manual", { spec: { selector, template, updateStrategy: { type: "OnDelete" } } }));
  await page.goto(`${origin}/resources/daemonsets.apps/typed/manual`);
  await act(page, "Restart");
  await dialog.getByText("a pod is replaced only when you delete it").waitFor();
  assert.ok(await dialog.getByRole("button", exactly("Restart")).isDisabled());
}
