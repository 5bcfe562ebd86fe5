// Bundles the dashboard into one flat directory: node build.mjs [DIRECTORY]. Its files are served under /assets.

import { mkdir, readdir, readFile, rm, writeFile } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";
import { fileURLToPath } from "node:url";

import { build } from "esbuild";

const root = dirname(fileURLToPath(import.meta.url));
const outdir = resolve(process.argv[2] ?? join(root, "dist"));

/** Removes the files of an earlier build, whose names contain other hashes. */
async function clean() {
  await mkdir(outdir, { recursive: true });
  const built = (await readdir(outdir)).filter((name) => /-[A-Z0-9]{8}\.(js|css|svg|woff2)$/.test(name));
  await Promise.all(built.map((name) => rm(join(outdir, name))));
}

/** The page, with the names of the files that it needs for its first paint. */
async function page(outputs) {
  const url = (path) => `/assets/${basename(path)}`;
  const [script, main] = Object.entries(outputs).find(([, output]) => output.entryPoint === "src/main.tsx");
  const find = (extension) => Object.keys(outputs).find((path) => path.endsWith(extension));
  const shared = main.imports.filter((entry) => entry.kind === "import-statement");
  const head = [
    `<link rel="icon" href="${url(find(".svg"))}">`,
    `<link rel="stylesheet" href="${url(main.cssBundle)}">`,
    ...shared.map((entry) => `<link rel="modulepreload" href="${url(entry.path)}">`),
    `<script type="module" src="${url(script)}"></script>`,
  ];
  return (await readFile(join(root, "src/index.html"), "utf8")).replace("<!-- assets -->", head.join("\n    "));
}

/** The licence of every package that is part of the bundle. */
async function licenses(inputs) {
  const packages = Object.keys(inputs).flatMap((path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []);
  const texts = [...new Set(packages)].sort().map(async (path) => {
    const directory = resolve(root, path);
    const { name, version, license } = JSON.parse(await readFile(join(directory, "package.json"), "utf8"));
    const file = (await readdir(directory)).find((entry) => /^licen[cs]e/i.test(entry));
    return `${name} ${version} (${license})\n\n${file ? await readFile(join(directory, file), "utf8") : ""}`;
  });
  return (await Promise.all(texts)).join(`\n${"-".repeat(80)}\n\n`);
}

await clean();
const { metafile } = await build({
  absWorkingDir: root,
  entryPoints: ["src/main.tsx"],
  outdir,
  entryNames: "[name]-[hash]",
  publicPath: "/assets",
  loader: { ".svg": "file", ".woff2": "file" },
  bundle: true,
  splitting: true,
  format: "esm",
  target: ["chrome111", "firefox121", "safari16.4"],
  minify: true,
  legalComments: "none",
  metafile: true,
  logLevel: "warning",
});
await writeFile(join(outdir, "index.html"), await page(metafile.outputs));
await writeFile(join(outdir, "licenses.txt"), await licenses(metafile.inputs));
