import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { setTimeout as nativeSleep } from "node:timers/promises";
import { Holdfast } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";

const dayMs = 86_400_000;
/** Less than a suspension stays provisional in real time. */
const patience = { timeoutMs: 15_000 };

async function setUp(t: TestContext) {
  const cluster = await startCluster({ timeSkipping: true });
  t.after(() => cluster.stop());
  return { cluster, app: new Holdfast({ logger: { ...console, warn: () => undefined } }) };
}

test("advance fires timers and schedules in order, also inside a step and in a lenient job", async (t) => {
  const { cluster, app } = await setUp(t);
  const events: string[] = [];
  const strict = app.job("strict", { version: 1 }, async (run) => {
    await run.step("outer", () => run.sleep("nap", dayMs));
    await run.step("first", () => void events.push("day 1"));
    await run.sleep("again", 2 * dayMs);
    await run.step("second", () => void events.push("day 3"));
  });
  const lenient = app.job("lenient", async (run) => {
    await run.sleep("nap", 2 * dayMs);
    events.push("day 2");
  });
  let ticks = 0;
  app.job("tick", () => ++ticks).schedule("twice-daily", "@every 12h", null);
  cluster.work(app);
  const began = await cluster.now();
  await strict.submit(null);
  await lenient.submit(null);
  await cluster.advance({ days: 2, hours: 23 }, patience);
  assert.deepEqual(events, ["day 1", "day 2"]);
  await cluster.advance(3_600_000, patience);
  assert.deepEqual(events, ["day 1", "day 2", "day 3"]);
  assert.ok(ticks === 6 || ticks === 7, `${ticks} ticks`); // real time passes too
  assert.equal(Math.floor(((await cluster.now()).getTime() - began.getTime()) / dayMs), 3);
});

test("awaiting a result skips, but not past a branch that sleeps in real time", async (t) => {
  const { cluster, app } = await setUp(t);
  const job = app.job("race", { version: 1 }, async (run) => {
    const branch = nativeSleep(300).then(() => run.step("late", () => "branch"));
    const winner = await Promise.race([branch, run.sleep("deadline", dayMs).then(() => "deadline")]);
    await run.sleep("nap", 30 * dayMs);
    return winner;
  });
  cluster.work(app);
  assert.equal(await job.result((await job.submit(null)).id), "branch");
});

test("a job without a worker holds the clock, unless told otherwise", async (t) => {
  const { cluster, app } = await setUp(t);
  app.connect({ nodes: cluster.nodes, env: {} });
  await app.submit("unserved", null, { id: "job-1", timeoutMs: dayMs });
  await assert.rejects(cluster.advance({ days: 1 }, { timeoutMs: 50 }), /job job-1 is still ready or running/);
  await cluster.advance({ days: 1 }, { wait: false });
  assert.equal((await app.get("job-1")).state, "failed");
  await assert.rejects(cluster.advance({ day: 1 } as never), /unknown unit "day"/);
  await assert.rejects(cluster.advance(-1), RangeError);
});

test("the timeout of advance covers all its timers", async (t) => {
  const { cluster, app } = await setUp(t);
  const job = app.job("tick", { version: 1 }, async (run) => {
    for (let day = 0; ; day++) await run.sleep(`day ${day}`, dayMs);
  });
  cluster.work(app);
  await job.submit(null);
  await cluster.advance({ hours: 1 });
  await assert.rejects(cluster.advance({ days: 30_000 }, { timeoutMs: 200 }), /left to skip/);
});
