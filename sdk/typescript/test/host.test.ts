// The SDK and the application that it is a part of.
import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { cp, writeFile } from "node:fs/promises";
import { createRequire } from "node:module";
import { join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import * as sdk from "holdfast-sdk";
import { collected, eventually, Fixture, sharedNode, temporaryDirectory } from "./helpers.js";

const node = sharedNode();
const require = createRequire(import.meta.url);

/** Starts host-worker.ts with one job. */
async function host(t: TestContext, action: string, features: string[], flags: string[] = []) {
  const { app, kind } = new Fixture(t, [node()]);
  const { id } = await app.submit(kind, action);
  const script = fileURLToPath(new URL("host-worker.js", import.meta.url));
  const env = { HOLDFAST_HTTP: node(), HOLDFAST_TEST_GRACE_MS: "20" };
  const child = spawn(process.execPath, [...flags, script, kind, ...features], { env });
  t.after(() => child.kill("SIGKILL"));
  let output = "";
  for (const pipe of [child.stdout, child.stderr]) pipe.on("data", (chunk: Buffer) => (output += chunk.toString()));
  return { child, closed: once(child, "close"), output: () => output, job: () => app.get(id) };
}

void describe("SIGTERM beside a server", { concurrency: true }, () => {
  test("ends the process with the option exit, after every worker has drained", async (t) => {
    const { closed, job } = await host(t, "drain", ["exit"]);
    assert.deepEqual([await closed, (await job()).state], [[null, "SIGTERM"], "completed"]);
  });

  test("drains and ends the process if it has another listener", async (t) => {
    const { closed, job } = await host(t, "drain", ["exit", "signal-exit"]);
    assert.deepEqual([await closed, (await job()).state], [[143, null], "completed"]);
  });

  test("gets one warning without the option, and a second one ends the process", async (t) => {
    const { child, closed, output } = await host(t, "drain", []);
    await eventually(() => output() !== "");
    child.kill("SIGTERM");
    assert.deepEqual(await closed, [null, "SIGTERM"]);
    assert.match(output(), /^the worker has stopped, but the process is still running: .*exit: true.*\n$/);
  });
});

void describe("the application's own unhandled rejection", { concurrency: true }, () => {
  for (const mode of ["throw", "strict"]) {
    test(`ends the process in the mode ${mode}, unlike the SDK's`, async (t) => {
      const { closed, output } = await host(t, "reject", [], [`--unhandled-rejections=${mode}`]);
      assert.deepEqual(await closed, [1, null]);
      assert.match(output(), /survived\n[^]*Error: the application's own/);
      assert.doesNotMatch(output(), /StepError|Warning/);
    });
  }

  test("reaches its listener, unlike the SDK's", async (t) => {
    const { closed, output } = await host(t, "reject", ["listener"]);
    assert.deepEqual([await closed, output()], [[7, null], "survived\nlistener: Error: the application's own\n"]);
  });
});

void describe("a second copy of the package", { concurrency: true }, () => {
  const copy = require("../../dist/cjs/index.js") as typeof sdk;

  test("has errors that mean the same", async (t) => {
    /** As in 0.3.0, whose errors have no brand. */
    class PermanentError extends Error {
      override name = "PermanentError";
      code = "old";
    }
    class Declined extends PermanentError {
      override name = "Declined";
    }
    const f = new Fixture(t, [node()]);
    const thrown = [
      new copy.PermanentError("new"),
      new Declined(),
      new copy.RetryableError("busy", "busy", { afterMs: 1 }),
      new copy.Snooze(1),
      Object.assign(new Error("another library's"), { name: "RetryableError", code: "foreign" }),
    ];
    const job = f.app.job(f.kind, { attempts: 2, backoff: { firstMs: 1 } }, (run, i: number) => {
      if (run.attempt < 4) throw thrown[i] as Error;
    });
    f.work();
    const jobs = await job.submitMany(thrown.map((_, input) => ({ input })));
    const ends = await Promise.all(jobs.map(({ id }) => f.app.wait(id)));
    assert.deepEqual(
      ends.map(({ attempts }) => attempts),
      [1, 1, 2, 4, 2],
    );
    assert.deepEqual(
      ends.map(({ error }) => error?.code),
      ["new", "old", "busy", undefined, "handler_failed"],
    );
  });

  test("recognizes the errors of this one, and a subclass only its own", () => {
    class Declined extends copy.PermanentError {}
    // As after a minifier.
    const error = Object.assign(new sdk.StepError("a", "b", "c"), { name: "e" });
    assert.notEqual(copy.StepError, sdk.StepError);
    assert.ok(error instanceof copy.StepError && !(error instanceof copy.PermanentError));
    assert.ok(new Declined("a") instanceof Declined && !(new sdk.PermanentError("a") instanceof Declined));
  });
});

test("Jest runs a job without any configuration", async (t) => {
  const directory = await temporaryDirectory(t);
  // Jest transforms whatever is outside of node_modules, so a link would not do.
  await installInto(join(directory, "node_modules/holdfast-sdk"));
  await writeFile(join(directory, "package.json"), "{}");
  await writeFile(join(directory, "job.test.js"), jestTest);
  const args = [require.resolve("jest/bin/jest"), "--no-watchman", `--cacheDirectory=${join(directory, "cache")}`];
  const env = { PATH: process.env.PATH, HOLDFAST_BIN: process.env.HOLDFAST_BIN };
  const { stderr } = await promisify(execFile)(process.execPath, args, { cwd: directory, env });
  assert.match(stderr, /Tests: +1 passed, 1 total/);
});

async function installInto(directory: string): Promise<void> {
  for (const name of ["package.json", "dist"]) {
    await cp(new URL(`../../${name}`, import.meta.url), join(directory, name), { recursive: true });
  }
}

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

void describe("a handler that has failed is garbage", () => {
  const failures: Record<string, (run: sdk.Run) => Promise<unknown>> = {
    "by itself": () => Promise.reject(new Error("no")),
    "in a step": (run) => run.step("s", () => Promise.reject(new Error("no")), { timeoutMs: 3_600_000 }),
    "beside a wait": (run) => Promise.all([run.waitFor("never"), run.step("s", () => Promise.reject(new Error("no")))]),
    "after a timeout": (run) =>
      run.step("s", ({ signal }) => once(signal, "abort").then(() => signal.throwIfAborted()), { timeoutMs: 1 }),
    "for a mistake": (run) => run.step("s", () => NaN),
  };
  for (const version of [undefined, 1]) {
    test(`even if it has started a connection pool, with version ${version ?? 0}`, async (t) => {
      for (const [how, fail] of Object.entries(failures)) {
        const f = new Fixture(t, [node()]);
        const pools: NodeJS.Timeout[] = [];
        t.after(() => pools.forEach(clearInterval));
        let failed: WeakRef<object> | undefined;
        const job = f.app.job(f.kind, { version, attempts: 1 }, async (run) => {
          failed = new WeakRef(run);
          // A timer or socket retains the async context in which it was created.
          await run.step("connect", () => void pools.push(setInterval(Date.now, 3_600_000)), { timeoutMs: 3_600_000 });
          await fail(run);
        });
        f.work();
        await f.app.wait((await job.submit(null)).id);
        await collected(failed).catch(() => assert.fail(how));
      }
    });
  }
});
