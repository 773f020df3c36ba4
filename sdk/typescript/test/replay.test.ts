import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { PermanentError, RetryableError, type Run, Snooze, StepError } from "holdfast-sdk";
import { codeOf, collected, deferred, Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();

const fail = (code: string) => () => Promise.reject(new PermanentError(code));

/** Runs a handler up to its end, replays it, and returns what it returned each time. */
async function twice<T>(f: Fixture, handler: (run: Run) => Promise<T>): Promise<T[]> {
  const seen: T[] = [];
  const job = f.app.job(f.kind, async (run) => {
    seen.push(await handler(run));
    if (run.attempt === 1) throw new Snooze(1);
  });
  f.work();
  await job.result((await job.submit(null)).id);
  return seen;
}

test("Promise.race has the same winner in a replay", async (t) => {
  const seen = await twice(new Fixture(t, [node()]), async (run) => {
    const decided = deferred();
    const slow = run.step("slow", () => decided.promise.then(() => "slow"));
    // The winner comes second, and needs more microtasks to arrive.
    const fast = run.scope("a", () => run.scope("b", () => run.step("fast", () => "fast")));
    const winner = await Promise.race([slow, fast]);
    decided.resolve();
    return winner;
  });
  assert.deepEqual(seen, ["fast", "fast"]);
});

test("Promise.all has the same error in a replay, even if its branch is slow", async (t) => {
  const seen = await twice(new Fixture(t, [node()]), async (run) => {
    const decided = deferred();
    const second = run.step("second", () => decided.promise.then(fail("second")));
    const first = sleep(150).then(() => run.step("first", fail("first")));
    const code = await Promise.all([second, first]).catch(codeOf);
    decided.resolve();
    return code;
  });
  assert.deepEqual(seen, ["first", "first"]);
});

test("a suspension runs neither catch nor finally, and retains nothing", async (t) => {
  const f = new Fixture(t, [node()]);
  const events: string[] = [];
  let first: WeakRef<Run> | undefined;
  const job = f.app.job(f.kind, async (run) => {
    first ??= new WeakRef(run);
    try {
      await run.step("outer", () => run.waitFor("go"), { timeoutMs: 3_600_000 });
    } catch {
      events.push("catch");
    } finally {
      events.push(`finally ${run.attempt}`);
    }
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.signal(id, "go");
  await job.result(id);
  assert.deepEqual(events, ["finally 2"]);
  await collected(first);
});

test("a job that is suspended ahead of a slow branch is woken", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run) => {
    const request = async () => {
      if (run.attempt === 1) await suspended(node(), run.id);
      else await sleep(100);
      await run.progress("sending");
      await run.step("request", () => f.app.signal(run.id, "reply", "pong"));
    };
    return (await Promise.all([run.waitFor("reply"), request()]))[0];
  });
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), "pong");
  assert.equal(f.warnings.filter((warning) => warning.includes("still running")).length, 1);
});

test("calls that are not awaited cause no unhandled rejection", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run) => {
    void run.step("a", fail("a"));
    void run.scope("b", () => run.step("b", fail("b")));
    void run.sleep("forgotten", 3_600_000);
    void run.waitFor("never", { timeoutMs: 3_600_000 });
    return "done";
  });
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), "done");
});

test("a recorded failure inside an AggregateError or cause fails the job at once", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run) =>
    Promise.any([run.step("a", fail("down")), run.step("b", fail("down"))]).catch((cause: unknown) => {
      throw new Error("no provider", { cause });
    }),
  );
  f.work();
  const { state, attempts, error } = await f.app.wait((await job.submit(null)).id);
  assert.deepEqual([state, attempts, error?.code], ["failed", 1, "down"]);
});

test("a retried step keeps its key and its inner steps", async (t) => {
  const f = new Fixture(t, [node()]);
  const keys = new Set<string>();
  let [outer, inner] = [0, 0];
  const job = f.app.job(f.kind, (run) =>
    run.step(
      "a/b",
      async ({ signal, idempotencyKey }) => {
        keys.add(idempotencyKey);
        const list = await run.step("inner", () => [++inner]);
        list.push(0);
        if (++outer === 1) throw new RetryableError("busy", "try later", { afterMs: 1 });
        if (outer === 2) await once(signal, "abort").then(() => signal.throwIfAborted());
        return list;
      },
      { backoff: { firstMs: 1 }, timeoutMs: 300 },
    ),
  );
  f.work();
  assert.deepEqual(await job.result((await job.submit(null)).id), [1, 0]);
  assert.deepEqual([outer, keys.size], [3, 1]);
});

test("a misused name fails the job in spite of a catch", async (t) => {
  const f = new Fixture(t, [node()]);
  const nothing = () => null;
  const misuses: ((run: Run) => PromiseLike<unknown>)[] = [
    (run) => Promise.all([run.step("a", nothing), run.sleep("a", 0)]),
    (run) => Promise.all([run.step("a", nothing), run.scope("a", () => run.step("b", nothing))]),
    (run) => run.scope("", nothing),
    (run) => run.timer("work.x", 0),
    (run) => run.spawn("child", f.kind, null, { priority: -1 }),
  ];
  const job = f.app.job(f.kind, async (run, i: number) => misuses[i]?.(run).then(nothing, nothing));
  const jobs = await job.submitMany([...misuses.keys(), misuses.length].map((input) => ({ input })));
  f.work();
  const ends = await Promise.all(jobs.map(({ id }) => f.app.wait(id)));
  assert.deepEqual(
    ends.map((end) => end.error?.code ?? end.state),
    [...misuses.map(() => "invalid_step"), "completed"],
  );
});

test("select leaves its losers pending, whatever their names", async (t) => {
  const f = new Fixture(t, [node()]);
  const selected = deferred();
  const job = f.app.job(f.kind, async (run) => {
    // These names sort differently in UTF-8 and UTF-16.
    const reply = run.onSignal<string>("\u{1F600}");
    const first = await run.select({ reply, deadline: run.timer("\uFF5E", 1) });
    selected.resolve();
    return [first.key, await reply];
  });
  f.work();
  const { id } = await job.submit(null);
  await selected.promise;
  await f.app.signal(id, "\u{1F600}", "late");
  assert.deepEqual(await job.result(id), ["deadline", "late"]);
});

test("all and allSettled report the results and failures of children", async (t) => {
  const f = new Fixture(t, [node()]);
  const child = f.app.job(`${f.kind}-child`, (_run, n: number) => (n < 0 ? fail(`bad${n}`)() : n * 2));
  const seen = await twice(f, async (run) => {
    const doubled: number[] = await run.all([1, 2].map((n) => run.spawn(`ok ${n}`, child, n)));
    const mixed = [3, -1, -2].map((n) => run.spawn(`mixed ${n}`, child, n));
    const settled = await run.allSettled(mixed);
    const error = await run.all(mixed).catch((error: unknown) => error);
    assert.ok(error instanceof StepError && error.cause instanceof AggregateError);
    return [doubled, settled.map((one) => (one.status === "fulfilled" ? one.value : codeOf(one.reason)))];
  });
  assert.deepEqual(seen.at(-1), [
    [2, 4],
    [6, "bad-1", "bad-2"],
  ]);
});

test("only calls inside cleanup run after a cancellation", async (t) => {
  const f = new Fixture(t, [node()]);
  const events: unknown[] = [];
  const job = f.app.job(f.kind, { cleanupTimeoutMs: 60_000 }, async (run) => {
    events.push(await run.waitFor("never").catch(codeOf), run.cancelReason);
    events.push(await run.step("outside", () => "ran").catch(codeOf));
    await run.cleanup(async () => {
      await run.timer("pause", 1);
      events.push(await run.step("inside", ({ signal }) => (signal.aborted ? "aborted" : "ran")));
    });
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.cancel(id, { reason: "why" });
  await assert.rejects(job.result(id), (error: { job: { state: string } }) => error.job.state === "cancelled");
  assert.deepEqual(events, ["interrupted", "why", "interrupted", "ran"]);
});

test("every branch of Promise.all finishes its cleanup", async (t) => {
  const f = new Fixture(t, [node()]);
  const refunds: string[] = [];
  const job = f.app.job(f.kind, { cleanupTimeoutMs: 60_000 }, (run) => {
    const book = async (name: string, ms: number) => {
      try {
        await run.waitFor(name);
      } finally {
        await run.cleanup(async () => {
          await run.sleep(`${name} pause`, ms);
          await run.step(`${name} refund`, () => refunds.push(name));
        });
      }
    };
    return Promise.all([book("hotel", 1), book("car", 500)]); // long enough for a suspension
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.cancel(id);
  assert.equal((await f.app.wait(id)).state, "cancelled");
  assert.deepEqual(refunds.sort(), ["car", "hotel"]);
});

test("a step that a deploy has removed delays a replay only briefly", async (t) => {
  const seen = await twice(new Fixture(t, [node()]), async (run) => {
    if (run.attempt === 1) await run.step("removed", () => null);
    const kept = await Promise.all(Array.from({ length: 300 }, (_, i) => run.step(`kept ${i}`, () => run.attempt)));
    // eslint-disable-next-line @typescript-eslint/no-deprecated
    return [Math.max(...kept), await run.version(`change ${run.attempt}`, 1)];
  });
  assert.deepEqual(seen, [
    [1, 1],
    [1, 0],
  ]);
});
