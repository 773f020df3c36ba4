// Builds the package into dist/, and the tests and examples into build/.
import { execFileSync } from "node:child_process";
import { rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { execPath } from "node:process";
import { buildSync } from "esbuild";

for (const directory of ["dist", "build"]) rmSync(directory, { recursive: true, force: true });

const tsc = createRequire(import.meta.url).resolve("typescript/bin/tsc");
execFileSync(execPath, [tsc, "--project", "tsconfig.build.json"], { stdio: "inherit" });

// The worker thread ships as a string, because an application's bundler would leave a file behind.
const node = { platform: "node", target: "node20" };
const thread = buildSync({ ...node, entryPoints: ["src/thread/main.ts"], bundle: true, format: "cjs", write: false });
rmSync("dist/thread", { recursive: true });
writeFileSync("dist/thread-source.js", `export const threadSource = ${JSON.stringify(thread.outputFiles[0].text)};\n`);

buildSync({ ...node, entryPoints: ["test/*.ts"], format: "esm", outdir: "build/test" });
buildSync({ ...node, entryPoints: ["../../examples/typescript/*.ts"], format: "esm", outdir: "build/examples" });
