// Builds dist/, which the `ashlar` binary embeds. With --check, fails if dist/ differs from a fresh build.
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import { basename } from "node:path";
import process from "node:process";
import { gzipSync } from "node:zlib";
import { build } from "esbuild";

const MAX_COMPRESSED_BYTES = 300_000;
const BANNER = "/* @generated from admin/dashboard/src by `npm run build`. Do not edit. Licences: LICENSES.txt */";

const read = (path) => readFileSync(path, "utf8");

function fail(message) {
  process.stderr.write(`${message}\n`);
  process.exit(1);
}

/** Returns the licence notices of the packages that the bundle's input files belong to. */
function licences(inputs) {
  const directories = new Set(inputs.flatMap((path) => path.match(/^node_modules\/(?:@[^/]+\/)?[^/]+/) ?? []));
  const notices = [...directories].sort().map((directory) => {
    const { name, version } = JSON.parse(read(`${directory}/package.json`));
    return `${name} ${version}\n\n${read(`${directory}/LICENSE`).trim()}\n`;
  });
  return ["Ashlar's dashboard contains the following libraries.\n", ...notices].join("\n---\n\n");
}

const { outputFiles, metafile } = await build({
  entryPoints: [
    { in: "src/main.tsx", out: "app" },
    { in: "src/styles/index.css", out: "app" },
    "src/index.html",
    "src/icon.svg",
  ],
  loader: { ".html": "copy", ".svg": "copy" },
  banner: { js: BANNER, css: BANNER },
  target: ["chrome123", "firefox120", "safari17.5"],
  outdir: "dist",
  bundle: true,
  minify: true,
  metafile: true,
  preserveSymlinks: true,
  write: false,
});
const files = new Map(outputFiles.map((file) => [`dist/${basename(file.path)}`, file.text]));
files.set("dist/LICENSES.txt", licences(Object.keys(metafile.inputs)));

const compressed = [...files.values()].reduce((sum, text) => sum + gzipSync(text).length, 0);
if (compressed > MAX_COMPRESSED_BYTES) {
  fail(`the bundle has ${compressed} bytes compressed, and the limit is ${MAX_COMPRESSED_BYTES}`);
}

for (const [path, text] of files) {
  // Rewriting an unchanged file would make Cargo rebuild the binary.
  if (existsSync(path) && read(path) === text) continue;
  if (process.argv.includes("--check")) fail(`${path} does not match the sources; run \`npm run build\` and commit it`);
  writeFileSync(path, text);
}
process.stdout.write(`dist: ${compressed} bytes compressed\n`);
