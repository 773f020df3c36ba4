// Builds the package into dist/, and the tests and examples into build/.
import { execFileSync } from "node:child_process";
import { readFileSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename } from "node:path";
import { execPath } from "node:process";
import { buildSync } from "esbuild";

for (const directory of ["dist", "build"]) rmSync(directory, { recursive: true, force: true });

const tsc = createRequire(import.meta.url).resolve("typescript/bin/tsc");
execFileSync(execPath, [tsc, "--project", "tsconfig.build.json"], { stdio: "inherit" });

// Each thread ships as a string, because an application's bundler would leave a file behind.
const node = { platform: "node", target: "node26" };
const threads = {
  "src/leasing/main.ts": "dist/worker/thread-source.js",
  "src/leasing/lock-main.ts": "dist/client/lock-thread-source.js",
};
for (const [entryPoint, path] of Object.entries(threads)) {
  const thread = buildSync({ ...node, entryPoints: [entryPoint], bundle: true, format: "cjs", write: false });
  writeFileSync(path, `export const threadSource = ${JSON.stringify(thread.outputFiles[0].text)};\n`);
}
for (const directory of ["dist/leasing", "dist/cjs/leasing"]) rmSync(directory, { recursive: true });

// Jest cannot require an ES module. The types exist once, as CommonJS, which both kinds
// of modules can import. Two declarations of a class with private fields would be incompatible.
buildSync({ ...node, entryPoints: ["dist/**/*.js"], format: "cjs", outdir: "dist/cjs" });
writeFileSync("dist/cjs/package.json", '{ "type": "commonjs" }\n');
for (const entry of Object.values(JSON.parse(readFileSync("package.json", "utf8")).exports)) {
  writeFileSync(entry.import.replace(/js$/, "d.ts"), `export * from "./cjs/${basename(entry.import)}";\n`);
}

buildSync({
  ...node,
  entryPoints: ["test/*.ts", "test/workflow-simulation/*.ts"],
  format: "esm",
  outdir: "build/test",
});
buildSync({ ...node, entryPoints: ["../../examples/typescript/*.ts"], format: "esm", outdir: "build/examples" });
// Bun would follow the paths in our tsconfig.json, and test the sources instead of the package.
writeFileSync("build/tsconfig.json", "{}\n");
