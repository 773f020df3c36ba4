// What smoke.ts runs on the runtime under test. It avoids node:test, which those runtimes have only in part.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { connect } from "node:net";
import { Holdfast, LockBusyError, PermanentError, type Run } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";

const isNode = !process.versions.bun && !process.versions.deno;
const warnings: string[] = [];
const app = new Holdfast({ logger: { warn: (message) => warnings.push(message) } });
const pause = (ms: number, value: string) => new Promise((resolve) => setTimeout(resolve, ms, value));

async function loadEntryPoints(): Promise<void> {
  const load = createRequire(import.meta.url);
  const { exports } = load("../../package.json") as { exports: Record<string, { default: string }> };
  for (const [path, files] of Object.entries(exports)) {
    assert.notDeepEqual(Object.keys((await import(`holdfast-sdk${path.slice(1)}`)) as object), []);
    assert.notDeepEqual(Object.keys(load(`../../${files.default}`) as object), []);
  }
}

/** Suspends the job, so that it is replayed. */
const replay = (run: Run) => run.sleep("nap", 2000);

/** Defines the jobs, and returns their checks. */
function checksFor(version: number | undefined): (() => Promise<void>)[] {
  const checks: (() => Promise<void>)[] = [];
  const options = { version, attempts: 3, backoff: { firstMs: 1 } };
  function check(
    name: string,
    handler: (run: Run) => Promise<unknown>,
    verify: (result: unknown, id: string) => unknown,
  ) {
    const job = app.job(`${name}-${version ?? 0}`, options, handler);
    checks.push(async () => {
      const { id } = await job.submit(null);
      await verify(await job.result(id), id);
    });
  }
  const equals = (expected: unknown) => (result: unknown) => assert.deepEqual(result, expected);

  let [runs, unwound] = [0, 0];
  check(
    "replay",
    async (run) => {
      const counts = await Promise.all(["a", "b", "c"].map((name) => run.step(name, () => ++runs)));
      await replay(run).finally(() => unwound++);
      return counts.sort();
    },
    (counts) => assert.deepEqual([counts, runs, unwound > 1], [[1, 2, 3], 3, version !== undefined]),
  );

  let tries = 0;
  const flaky = () => (++tries < 3 ? Promise.reject(new Error("not yet")) : tries);
  check("retry", (run) => run.step("flaky", flaky), equals(3));

  const child = app.job(`child-${version ?? 0}`, { version }, (run, parent: string) =>
    run.step("signal", () => app.signal(parent, "factor", 7).then(() => 6)),
  );
  check(
    "parent",
    async (run) => (await run.spawn("child", child, run.id)) * (await run.waitFor<number>("factor")),
    equals(42),
  );

  check(
    "stream",
    (run) => run.step("write", () => run.stream("out").write("hello")),
    async (_, id) => assert.equal((await app.follow(id, "out").next()).value?.text, "hello"),
  );

  // The branch fails before the handler awaits it: with a StepError, and in an unwinding with an error of its own.
  const fail = () => Promise.reject(new PermanentError("broken", "it is broken"));
  check(
    "branches",
    async (run) => {
      const failing = (async () => run.step("failing", fail))();
      const wrapping = run.sleep("long", 2000).catch(() => Promise.reject(new Error("unrelated")));
      await replay(run);
      await wrapping;
      return failing.catch(() => "caught");
    },
    equals("caught"),
  );

  const winners = new Set<unknown>();
  check(
    "lost-race",
    async (run) => {
      const timedOut = pause(100, "timeout");
      const slow = run.step("slow", () => timedOut.then(() => pause(20, "step")));
      winners.add(await Promise.race([slow, timedOut]));
      await slow;
      await replay(run);
    },
    () => assert.deepEqual([...winners], ["timeout"]),
  );

  check("native-timeout", (run) => Promise.race([run.waitFor("never"), pause(200, "timeout")]), equals("timeout"));
  return checks;
}

async function runJobs(): Promise<void> {
  await loadEntryPoints();
  const checks = [...checksFor(undefined), ...checksFor(1)];
  const cluster = await startCluster();
  try {
    cluster.work(app);
    await Promise.all(checks.map((check) => check()));
  } finally {
    await cluster.stop();
  }
  if (isNode) return;
  assert.match(warnings.join(), /on (Bun|Deno), a replay cannot repeat a race against/);
  await assert.rejects(app.work({ leaseTtlMs: 1000 }), /at least 2000 on (Bun|Deno)/);
}

async function runWorkflows(): Promise<void> {
  let undone = 0;
  const trip = app.workflow("trip", async (run) => {
    const failing = Promise.reject(new Error("the branch fails before it is awaited"));
    await Promise.race([run.waitFor("lost"), run.sleep("nap", 60_000)]);
    await failing.catch(() => undefined);
    try {
      await run.timeout("confirm", 60_000, () => run.waitFor("never"));
    } finally {
      await run.cleanup(() => run.step("undo", () => ++undone));
    }
  });

  const cluster = await startCluster({ timeSkipping: true });
  const { hostname, port, href } = new URL(cluster.nodes[0] ?? "");
  const mistakes: Record<string, () => unknown> = {
    "a native timer": () => pause(1, ""),
    fetch: () => fetch(href),
    "AbortSignal.timeout": () => AbortSignal.timeout(1),
    "a database or network connection": () => connect(Number(port), hostname).destroy(),
  };
  const mistaken = app.workflow("mistaken", async (_, name: string) => {
    await mistakes[name]?.();
  });
  try {
    cluster.work(app);
    await assert.rejects(trip.result((await trip.submit(null)).id), { code: "workflow_timeout" });
    assert.deepEqual([undone, warnings], [1, ["job attempt failed"]]);
    for (const name of Object.keys(mistakes)) {
      let job = await mistaken.submit(name);
      while (job.state === "running" && !job.error) job = await app.get(job.id);
      assert.match(job.error?.message ?? "", new RegExp(`cannot use ${name}, at .*smoke-program`));
    }
  } finally {
    await cluster.stop();
  }
}

/** The process has to exit although the thread for locks remains. */
async function holdLocks(): Promise<void> {
  const ttlMs = 5000;
  const token = await app.withLock("locks/smoke", { ttlMs, reclaim: true }, async (lock) => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ttlMs + 500);
    lock.check();
    await assert.rejects(
      app.withLock("locks/smoke", { maxWaitMs: 0 }, () => assert.fail()),
      LockBusyError,
    );
    await assert.rejects(
      app.withLock("locks/smoke", () => assert.fail()),
      /not reentrant/,
    );
    return lock.fencingToken;
  });
  console.log(await app.withLock("locks/smoke", { maxWaitMs: 0 }, (lock) => lock.fencingToken > token));
}

async function shutDown(): Promise<void> {
  const job = app.job("draining", { version: 1 }, async () => {
    const terminated = new Promise((resolve) => process.once("SIGTERM", resolve));
    console.log("started");
    await terminated;
  });
  const { id } = await job.submit(null);
  await app.work();
  console.log((await app.get(id)).state);
}

async function rejectUnhandled(): Promise<void> {
  const job = app.job("sleeping", { version: 1 }, replay);
  void app.work();
  await job.result((await job.submit(null)).id);
  void Promise.reject(new Error("the application's own"));
}

async function catchUnhandled(): Promise<void> {
  process.on("uncaughtException", () => process.exit(7));
  await rejectUnhandled();
}

const modes: Record<string, () => Promise<void>> = {
  jobs: runJobs,
  workflows: runWorkflows,
  locks: holdLocks,
  shutdown: shutDown,
  rejection: rejectUnhandled,
  caught: catchUnhandled,
};
await modes[process.argv[2] ?? ""]?.();
