// Workflows with many open waits, whose requests have only the changes. Spec 17.4.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "holdfast-sdk";
import { z } from "zod";
import { Fixture, proxy } from "./helpers.js";
import { dayMs, decline, Harness, stall } from "./workflow-helpers.js";
import { Heap } from "./workflow-simulation/engine.js";
import type { Advance } from "./workflow-simulation/node.js";
import { Random, range } from "./workflow-simulation/random.js";

const h = new Harness();
const indexes = range(0, 12);
/** These need more than one response. */
const many = range(0, 100);
const shuffled = indexes.map((i) => (i * 5) % indexes.length);
const delayOf = (i: number) => (1 + shuffled.indexOf(i)) * dayMs;

/** Returns the order in which the branches have ended. */
async function branches(run: WorkflowRun, wait: (index: number) => PromiseLike<unknown>): Promise<number[]> {
  const order: number[] = [];
  await run.map("all", indexes, (i) => wait(i).then(() => order.push(i)), { limit: indexes.length });
  return order;
}

test("a wide workflow lists a few waits for each input", async (t) => {
  let listed = 0;
  let repeats = false;
  let repeated = 0;
  const url = await proxy(t, h.node, async ({ method, body, forward }) => {
    const { attempts = [] } = (method === "AdvanceJobs" ? JSON.parse(body) : {}) as { attempts?: Advance[] };
    for (const { waits = [], wait_changes } of attempts) listed += waits.length + (wait_changes?.added.length ?? 0);
    // The first copy consumes the token. It must not suspend the job, which would hide that.
    if (repeats && attempts.some(({ wait_changes, suspend }) => wait_changes?.token && !suspend)) {
      repeated++;
      await forward();
    }
    return forward();
  });
  const f = new Fixture(t, [url]);
  let program: (run: WorkflowRun) => Promise<unknown>;
  const job = f.app.workflow(f.kind, { keepInMemory: true }, (run) => {
    // These keep it wide to the end.
    void run.all(range(0, 200).map((i) => run.onSignal(`never ${i}`)));
    return program(run);
  });
  const child = f.app.job("child", { version: 1 }, (_, i: number) => (i < 0 ? decline() : i));
  f.work();

  const check = (name: string, code: typeof program, expected: unknown, signals: [string, unknown][] = []) =>
    t.test(name, async () => {
      program = code;
      listed = 0;
      const { id } = await job.submit(null);
      for (const [signal, value] of signals) await h.app.signal(id, signal, value);
      assert.deepEqual(await h.app.result(id), expected);
      assert.equal((await h.app.get(id)).failures, 0);
      // Listing all of them in each request would take over 2,400 for 12 inputs.
      assert.ok(repeats || listed < 1500, `${listed} waits were listed`);
    });

  await check("timers", (run) => branches(run, (i) => run.sleep("nap", delayOf(i))), shuffled);
  await check("timeouts", (run) => branches(run, (i) => run.waitFor("late", { timeoutMs: delayOf(i) })), shuffled);
  const named = shuffled.map((i): [string, unknown] => [`a/%2F ${i}`, null]);
  await check("signals with many names", (run) => branches(run, (i) => run.waitFor(`a/%2F ${i}`)), shuffled, named);
  const votes = ["invalid", ...indexes].map((value): [string, unknown] => ["vote", value]);
  const schema = z.number();
  await check("signals with one name", (run) => branches(run, () => run.waitFor("vote", { schema })), indexes, votes);
  const ballots = (run: WorkflowRun) => many.map((i) => run.onSignal(`ballot ${i}`, { schema }));
  const cast = many.map((i): [string, unknown] => [`ballot ${i}`, i]);
  await check("a group of signals", (run) => run.all(ballots(run)), many, [["ballot 95", "invalid"], ...cast]);
  const spawnAll = (run: WorkflowRun) => indexes.map((i) => run.spawn(`child ${i}`, child, i));
  await check("a group of children", (run) => run.all(spawnAll(run)), indexes);
  const late = (run: WorkflowRun, i: number) => run.spawn("child", child, i, { notBefore: { afterMs: dayMs } });
  const singles = (run: WorkflowRun) => run.map("all", indexes, (i) => late(run, i), { limit: indexes.length });
  await check("single children", singles, indexes);
  const failing = (run: WorkflowRun) => run.all([run.spawn("stuck", "unserved"), run.spawn("bad", child, -1)]);
  await check("a group that fails", (run) => failing(run).catch(() => "failed"), "failed");

  repeats = true;
  const busy = (run: WorkflowRun) =>
    run.abortable(async () => {
      void run.step("busy", stall);
      return [await run.waitFor("first"), await run.waitFor("vote", { schema })];
    });
  await check(
    "requests that are repeated",
    busy,
    [1, 2],
    [
      ["first", 1],
      ["vote", "invalid"],
      ["vote", 2],
    ],
  );
  assert.ok(repeated > 0);
});

test("the heap has the lowest key first, and of equal ones the oldest", () => {
  const random = new Random(1);
  const heap = new Heap<number>();
  const model = new Map<number, number>();
  for (let round = 0; round < 3000; round++) {
    const [item, key] = [random.below(60), random.below(20)];
    const doomed = random.choice([heap.first?.item, item, undefined, undefined, undefined, undefined]);
    for (const each of [heap, model]) {
      if (doomed === undefined) each.set(item, key);
      else each.delete(doomed);
    }
    assert.equal(heap.first?.item, [...model].sort((a, b) => a[1] - b[1])[0]?.[0]);
  }
});
