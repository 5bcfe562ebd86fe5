// What is not the logged-in page gets nothing.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer, request } from "node:http";

import { profile } from "./page.mjs";

const PODS = "/api/v1/namespaces/default/pods";
const UPGRADE = { connection: "upgrade", upgrade: "websocket", "sec-websocket-version": "13", "sec-websocket-key": "MDEyMzQ1Njc4OWFiY2RlZg==" };

/** The head of the response to a request whose path is sent as it is written. */
function ask(origin, path, headers = {}) {
  return new Promise((resolve, reject) => {
    const done = (response) => {
      response.socket.destroy();
      resolve(response);
    };
    request(origin, { path, headers, agent: false }, done).on("upgrade", done).on("error", reject).end();
  });
}

/** `secret` is that of a logged-in page, and `usedLink` the link that it came from. */
export async function checkStrangers(browser, { origin }, secret, usedLink) {
  const code = async (path, headers) => (await ask(origin, path, headers)).statusCode;
  const authorization = `Bearer ${secret}`;
  const watch = (protocols, headers) => code(`${PODS}?watch=true`, { ...UPGRADE, "sec-websocket-protocol": protocols, ...headers });
  const protocols = `kontiki.watch, kontiki.secret.${secret}`;

  assert.deepEqual([await code(PODS, { authorization, origin }), await watch(protocols, { origin })], [200, 101]);
  for (const path of [PODS, "/version", "/ui/session", "/ui/masters", "/ui/problems", "/ui/node-loss", "/ui/why?type=pods&name=shell", "/ui/history?type=pods&name=shell"]) {
    assert.deepEqual([await code(path), await code(path, { authorization: "Bearer wrong" })], [401, 401], path);
  }
  assert.equal(await watch("kontiki.watch"), 401);
  assert.equal((await fetch(`${origin}/ui/yaml`, { method: "POST", body: "a: 1" })).status, 401);
  for (const headers of [{ origin: "http://127.0.0.1:1" }, { origin: "null" }, { host: `other.test:${new URL(origin).port}` }]) {
    assert.deepEqual([await code(PODS, { authorization, ...headers }), await watch(protocols, headers), await code("/", headers)], [403, 403, 403]);
  }
  for (const end of ["web:80/proxy/", "web:80/%70roxy", "web:80//proxy//", "web:80%2Fproxy", "web:80/x/../proxy"]) {
    const path = `/api/v1/namespaces/default/services/${end}`;
    const upgrade = { ...UPGRADE, "sec-websocket-protocol": `kontiki.stream, kontiki.secret.${secret}` };
    assert.deepEqual([await code(path, { authorization }), await code(path, upgrade)], [403, 403], path);
  }
  assert.match((await ask(origin, "/")).headers["content-security-policy"], /^default-src 'none'; script-src 'self';/);
  assert.match((await ask(origin, `${PODS}/shell/log`, { authorization })).headers["content-security-policy"], /sandbox/);

  const stranger = await profile(browser);
  const page = await stranger.open(usedLink);
  await page.getByRole("alert").getByText("has been used").waitFor();
  stranger.checkErrors(401);

  // Another local port is another origin. Even with the secret, its page can neither read nor frame the dashboard.
  const site = createServer((_, response) => response.setHeader("content-type", "text/html").end(`<iframe src="${origin}/"></iframe>`));
  await once(site.listen(0, "127.0.0.1"), "listening");
  try {
    await page.goto(`http://127.0.0.1:${site.address().port}/`);
    const outcomes = await page.evaluate(
      ([url, authorization, protocols]) =>
        Promise.all([
          fetch(url, { headers: { authorization } }).then(() => "read", () => "refused"),
          new Promise((resolve) => {
            const socket = new WebSocket(`${url.replace("http", "ws")}?watch=true`, protocols);
            Object.assign(socket, { onopen: () => resolve("open"), onerror: () => resolve("refused") });
          }),
        ]),
      [origin + PODS, authorization, protocols.split(", ")],
    );
    assert.deepEqual(outcomes, ["refused", "refused"]);
    assert.ok(page.frames().every((frame) => !frame.url().startsWith(origin)));
  } finally {
    await page.close();
    site.close();
  }
}
