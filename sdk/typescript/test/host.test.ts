// The SDK and the application that it is a part of.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createRequire } from "node:module";
import { describe, test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import * as sdk from "holdfast-sdk";
import { eventually, Fixture, sharedNode } from "./helpers.js";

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

  test("waits for a worker that drains through a signal of its own", async (t) => {
    const { closed, job } = await host(t, "drain", ["exit", "own signal"]);
    assert.deepEqual([await closed, (await job()).state], [[null, "SIGTERM"], "completed"]);
  });

  test("gets one warning without the option, and a second one ends the process", async (t) => {
    const { child, closed, output } = await host(t, "drain", []);
    await eventually(() => output().includes("exit: true"));
    child.kill("SIGTERM");
    assert.deepEqual(await closed, [null, "SIGTERM"]);
    assert.equal(output().match(/the process is still running/g)?.length, 1);
  });
});

void describe("the application's own unhandled rejection", { concurrency: true }, () => {
  for (const mode of ["throw", "strict"]) {
    test(`ends the process in the mode ${mode}, unlike the SDK's`, async (t) => {
      const { closed, output } = await host(t, "reject", [], [`--unhandled-rejections=${mode}`]);
      assert.deepEqual(await closed, [1, null]);
      assert.match(output(), /survived/);
      assert.match(output(), /Error: the application's own/);
      assert.doesNotMatch(output(), /StepError|Warning/);
    });
  }

  test("reaches its listener, unlike the SDK's", async (t) => {
    const { closed, output } = await host(t, "reject", ["listener"]);
    assert.deepEqual(await closed, [7, null]);
    assert.match(output(), /listener: Error: the application's own/);
  });
});

void describe("a second copy of the package", { concurrency: true }, () => {
  const copy = require("../../dist/cjs/index.js") as typeof sdk;

  test("has errors that mean the same", async (t) => {
    const Foreign = class PermanentError extends Error {
      override name = "PermanentError";
      code = "foreign";
    };
    class Declined extends copy.PermanentError {
      override name = "Declined";
    }
    const f = new Fixture(t, [node()]);
    const thrown = [
      new copy.PermanentError("new"),
      new Declined("subclass"),
      new copy.RetryableError("busy", "busy", { afterMs: 1 }),
      new copy.Snooze(1),
      new Foreign(),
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
      ["new", "subclass", "busy", undefined, "handler_failed"],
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
