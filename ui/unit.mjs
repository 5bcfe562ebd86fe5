// Runs the unit tests, src/**/*.test.ts, with Node's test runner.

import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";

import { buildSync } from "esbuild";

const root = import.meta.dirname;
const tests = readdirSync(join(root, "src"), { recursive: true }).filter((name) => name.endsWith(".test.ts"));
const outfile = join(root, "node_modules/.cache/unit.mjs");
const contents = tests.map((name) => `import "./src/${name}";`).join("\n");

buildSync({ stdin: { contents, resolveDir: root }, outfile, bundle: true, platform: "node", format: "esm", packages: "external" });
process.exitCode = spawnSync(process.execPath, ["--test-reporter=spec", outfile], { stdio: "inherit" }).status ?? 1;
