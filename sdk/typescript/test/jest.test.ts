import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { cp, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { temporaryDirectory } from "./helpers.js";

const require = createRequire(import.meta.url);

const jestTest = `
const { readFile } = require("node:fs/promises");
const { Holdfast } = require("holdfast-sdk");
const { startCluster } = require("holdfast-sdk/testing");

test("a job", async () => {
  const app = new Holdfast({ logger: { warn() {} } });
  const job = app.job("order", { version: 1 }, async (run, input) => {
    expect(input).toStrictEqual({ items: [1] });
    expect(await run.step("list", () => [{ a: 1 }])).toStrictEqual([{ a: 1 }]);
    let failed = false;
    const branch = run.step("read", () => readFile("missing"), { attempts: 1 }).finally(() => (failed = true));
    await run.step("other", async () => {
      do await new Promise(setImmediate);
      while (!failed);
    });
    return branch.catch((error) => error.message);
  });
  const cluster = await startCluster();
  try {
    cluster.work(app);
    const { id } = await job.submit({ items: [1] }, { attempts: 1 });
    expect(await job.result(id)).toMatch(/: ENOENT: no such file or directory, open 'missing'$/);
  } finally {
    await cluster.stop();
  }
}, 60_000);
`;

const fakeTimersTest = (runner: string) => `
test("a workflow under fake timers", async () => {
  ${runner}.useFakeTimers();
  const app = new Holdfast();
  const job = app.workflow("nap", async (run) => {
    console.log("napping");
    await run.step("write", () => run.stream("out").write("text"));
    await Promise.race([run.waitFor("never"), run.sleep("nap", 86_400_000)]);
    return run.timeout("short", 1, () => run.waitFor("other")).catch((error) => error.name);
  });
  const cluster = await startCluster({ timeSkipping: true });
  try {
    cluster.work(app);
    expect(await job.result((await job.submit(null)).id)).toBe("TimeoutError");
  } finally {
    await cluster.stop();
  }
}, 60_000);
`;

const vitestImports = `
import { Holdfast } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
`;

test("Vitest runs a workflow under fake timers", async (t) => {
  const directory = await temporaryDirectory(t);
  await installInto(join(directory, "node_modules/holdfast-sdk"));
  await writeFile(join(directory, "job.test.mjs"), vitestImports + fakeTimersTest("vi"));
  const args = [join(require.resolve("vitest/package.json"), "../vitest.mjs"), "run", "--globals"];
  const env = { PATH: process.env.PATH, HOLDFAST_BIN: process.env.HOLDFAST_BIN, NO_COLOR: "1" };
  const { stdout } = await promisify(execFile)(process.execPath, args, { cwd: directory, env });
  assert.match(stdout, /Tests +1 passed/);
});

test("Jest runs a job without any configuration, and a workflow under fake timers", async (t) => {
  const directory = await temporaryDirectory(t);
  // Jest transforms whatever is outside of node_modules, so a link would not do.
  await installInto(join(directory, "node_modules/holdfast-sdk"));
  await writeFile(join(directory, "package.json"), "{}");
  await writeFile(join(directory, "job.test.js"), jestTest + fakeTimersTest("jest"));
  const args = [require.resolve("jest/bin/jest"), "--no-watchman", `--cacheDirectory=${join(directory, "cache")}`];
  const env = { PATH: process.env.PATH, HOLDFAST_BIN: process.env.HOLDFAST_BIN };
  const { stderr } = await promisify(execFile)(process.execPath, args, { cwd: directory, env });
  assert.match(stderr, /Tests: +2 passed, 2 total/);
});

async function installInto(directory: string): Promise<void> {
  for (const name of ["package.json", "dist"]) {
    await cp(new URL(`../../${name}`, import.meta.url), join(directory, name), { recursive: true });
  }
}
