// A cluster of `kontiki up`, its API, and `kontiki ui` in front of it.

import { execFile, spawn } from "node:child_process";
import { mkdtemp, readFile, rm } from "node:fs/promises";
import { Agent, request } from "node:https";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { parse } from "yaml";

export const TIMEOUT_MS = 60_000;
export const DEMO = "kontiki.io/demo:1";

/** Repeats `attempt` until it does not throw. */
export async function eventually(attempt, timeout = TIMEOUT_MS) {
  for (const deadline = Date.now() + timeout; ; await sleep(200)) {
    try {
      return await attempt();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** The path of the collection that an object belongs to. */
function collection({ apiVersion, kind, metadata: { namespace } }) {
  const plural = `${kind.toLowerCase()}${kind.endsWith("s") ? "es" : "s"}`;
  return `/${apiVersion === "v1" ? "api" : "apis"}/${apiVersion}${namespace ? `/namespaces/${namespace}` : ""}/${plural}`;
}

export class Cluster {
  #children = [];
  #masters = [];
  #agent;

  /** Runs `use` with a new cluster, and removes the cluster whatever happens. */
  static async with(program, flags, use) {
    const cluster = new Cluster(program, await mkdtemp(join(tmpdir(), "kontiki-ui-")));
    const abort = (reason) => {
      console.error(reason);
      process.on("uncaughtException", () => undefined);
      return cluster.#down().finally(() => process.exit(1));
    };
    for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, abort);
    process.once("uncaughtException", abort);
    try {
      cluster.greeting = await cluster.run("up", ...flags);
      await cluster.#readKubeconfig();
      await use(cluster);
    } finally {
      await cluster.#down();
    }
  }

  constructor(program, scratch) {
    Object.assign(this, { program, scratch, dir: join(scratch, "cluster") });
    this.environment = { ...process.env, KONTIKI_DIR: this.dir, KUBECONFIG: join(this.dir, "kubeconfig") };
    // The browser of a test is not that of whoever called sudo.
    delete this.environment.SUDO_UID;
  }

  async #readKubeconfig() {
    const { clusters, users } = parse(await readFile(this.environment.KUBECONFIG, "utf8"));
    const { user } = users.find(({ name }) => name === "kontiki-admin-certificate");
    const pem = (data) => Buffer.from(data, "base64");
    const [ca, cert, key] = [clusters[0].cluster["certificate-authority-data"], user["client-certificate-data"], user["client-key-data"]].map(pem);
    this.#masters = clusters.filter(({ name }) => name !== "kontiki").map(({ cluster }) => cluster.server);
    this.#agent = new Agent({ ca, cert, key, servername: "kubernetes", keepAlive: true, maxSockets: 16 });
  }

  async #down() {
    for (const child of this.#children) child.kill("SIGKILL");
    this.#agent?.destroy();
    await this.run("down");
    await rm(this.scratch, { recursive: true, force: true });
  }

  /** The output of a kontiki command. A failure throws, with `code`, `stdout` and `stderr`. */
  async run(...words) {
    return (await promisify(execFile)(this.program, words, { env: this.environment, timeout: 3 * TIMEOUT_MS })).stdout;
  }

  /** Starts a kontiki command. `line` waits for a line of its output, and gives the match. */
  start(words, environment = {}) {
    const child = spawn(this.program, words, { env: { ...this.environment, ...environment }, stdio: ["ignore", "pipe", "inherit"] });
    this.#children.push(child);
    const lines = [];
    createInterface({ input: child.stdout }).on("line", (line) => lines.push(line));
    const line = (pattern, skip = 0) =>
      eventually(() => {
        const found = lines.filter((line) => pattern.test(line))[skip];
        if (!found) throw new Error(`kontiki ${words.join(" ")} has not printed ${pattern}: ${JSON.stringify(lines)}`);
        return pattern.exec(found);
      });
    return { child, line };
  }

  /** Starts `kontiki ui`. Each call of `link` gives the next link that it prints. */
  async ui(flags = ["--no-browser"], environment = {}) {
    const { child, line } = this.start(["ui", ...flags], environment);
    const pattern = /(http:\/\/127\.0\.0\.1:\d+)\/#code=\S+/;
    let used = 0;
    return { child, origin: (await line(pattern))[1], link: async () => (await line(pattern, used++))[0] };
  }

  /** One request as the administrator. After a master has failed to respond, the next one is used. */
  async api(method, path, body) {
    const [master] = this.#masters;
    const headers = { "content-type": method === "PATCH" ? "application/merge-patch+json" : "application/json" };
    const response = await new Promise((resolve, reject) => {
      const sent = request(master + path, { method, headers, agent: this.#agent, timeout: 20_000 }, resolve);
      sent.on("timeout", () => sent.destroy(new Error(`${master} does not respond`))).on("error", (error) => {
        if (this.#masters[0] === master) this.#masters.push(this.#masters.shift());
        reject(error);
      });
      sent.end(body && JSON.stringify(body));
    });
    const content = await text(response);
    if (response.statusCode >= 300) throw Object.assign(new Error(`${method} ${path}: ${content}`), { status: response.statusCode });
    return response.headers["content-type"]?.includes("json") ? JSON.parse(content) : content;
  }

  /** Creates objects, also across a failover. */
  async create(...objects) {
    for (const object of objects) {
      await eventually(() => this.api("POST", collection(object), object).catch((error) => error.status === 409 || Promise.reject(error)));
    }
  }
}

/** An object named like `namespace/name` or `name`. */
export function object(apiVersion, kind, path, fields = {}) {
  const [name, namespace] = path.split("/").reverse();
  return { apiVersion, kind, ...fields, metadata: { name, namespace, ...fields.metadata } };
}
