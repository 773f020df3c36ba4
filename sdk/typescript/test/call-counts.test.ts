// Counts what a job costs the worker's main thread. Unlike a time, a count does not depend on the machine.
import assert from "node:assert/strict";
import crypto from "node:crypto";
import { Session } from "node:inspector";
import { syncBuiltinESMExports } from "node:module";
import { test, type TestContext } from "node:test";
import type { Run } from "holdfast-sdk";

/** `calls` are those of the SDK's own functions. The others are built-ins that each cost as much as many calls. */
type Counts = Record<"calls" | "controllers" | "errors" | "hashes", number>;

/** A commit that raises a number says why. */
const expected: Record<"job" | "workflow", Record<"empty" | "step", Counts>> = {
  job: {
    empty: { calls: 292, controllers: 1, errors: 0, hashes: 0 },
    step: { calls: 490, controllers: 0, errors: 1, hashes: 1 },
  },
  workflow: {
    empty: { calls: 348, controllers: 1, errors: 1, hashes: 0 },
    step: { calls: 446, controllers: 1, errors: 1, hashes: 1 },
  },
};
/** Lets the calls drift with everyday changes. */
const tolerance = 0.1;
/** How often these async hooks run depends on the version of Node.js. */
const asyncHooks = new Set(["init", "noteResource"]);
const rounds = 8;
const steps = 4;

// V8 counts only the functions that it compiles from now on, so the SDK is imported afterwards.
const session = new Session();
session.connect();
session.post("Profiler.enable");
session.post("Profiler.startPreciseCoverage", { callCount: true });

let counts = countsOf(() => 0);
countUses(globalThis, "AbortController", "controllers");
countUses(globalThis, "DOMException", "errors");
countUses(globalThis, "Error", "errors");
countUses(crypto, "createHash", "hashes");
if ("hash" in crypto) countUses(crypto, "hash", "hashes");
syncBuiltinESMExports();

const { deferred, Fixture, sharedNode } = await import("./helpers.js");
const sdkDirectory = new URL(".", import.meta.resolve("holdfast-sdk")).href;
const node = sharedNode();

function countsOf(count: (name: keyof Counts) => number): Counts {
  return { calls: count("calls"), controllers: count("controllers"), errors: count("errors"), hashes: count("hashes") };
}

function countUses(owner: object, property: string, name: keyof Counts): void {
  const counted = new Proxy(Reflect.get(owner, property) as () => unknown, {
    apply(...args): unknown {
      counts[name]++;
      return Reflect.apply(...args);
    },
    construct(...args) {
      counts[name]++;
      return Reflect.construct(...args) as object;
    },
  });
  Reflect.set(owner, property, counted);
}

/** Returns the counts since the previous call. */
function takeCounts(): Counts {
  const taken = counts;
  counts = countsOf(() => 0);
  // A session on its own thread responds at once.
  session.post("Profiler.takePreciseCoverage", (_error, { result }) => {
    const functions = result.filter(({ url }) => url.startsWith(sdkDirectory)).flatMap((script) => script.functions);
    for (const { functionName, ranges } of functions)
      if (!asyncHooks.has(functionName)) taken.calls += ranges[0]?.count ?? 0;
  });
  return taken;
}

/** Runs a backlog with one slot, and counts from the start of one attempt to the start of the next. */
async function measure(t: TestContext, sort: keyof typeof expected, stepCount: number): Promise<Counts> {
  const samples: Counts[] = [];
  const done = deferred();
  const attempt = () => {
    samples.push(takeCounts());
    if (samples.length > rounds) done.resolve();
    return undefined;
  };
  const f = new Fixture(t, [node()], [{ attempt }]);
  const handler = async (run: Run) => {
    for (let i = 0; i < stepCount; i++) await run.step(`step ${i}`, () => i);
  };
  const job = sort === "job" ? f.app.job(f.kind, handler) : f.app.workflow(f.kind, handler);
  await job.submitMany(Array.from({ length: rounds + 1 }, () => ({ input: null })));
  const stop = f.work({ concurrency: 1 });
  await done.promise;
  await stop();
  // The first sample precedes all jobs. A timer that fires on a slow machine can only add to the others.
  return countsOf((name) => Math.min(...samples.slice(1).map((sample) => sample[name])));
}

function check({ calls, ...builtIns }: Counts, { calls: expectedCalls, ...expectedBuiltIns }: Counts): void {
  const advice = `${calls} calls instead of ${expectedCalls}: remove the new work, or update the number`;
  assert.ok(Math.abs(calls - expectedCalls) <= tolerance * expectedCalls, advice);
  assert.deepEqual(builtIns, expectedBuiltIns);
}

for (const sort of ["job", "workflow"] as const) {
  test(`an empty ${sort} and each of its steps make the expected number of calls`, async (t) => {
    const empty = await measure(t, sort, 0);
    const whole = await measure(t, sort, steps);
    const step = countsOf((name) => Math.round((whole[name] - empty[name]) / steps));
    t.diagnostic(JSON.stringify({ empty, step }));
    check(empty, expected[sort].empty);
    check(step, expected[sort].step);
  });
}
