// The order of a replay, in jobs with and without a version.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { PermanentError, RetryableError, type Run, StepError } from "holdfast-sdk";
import {
  call,
  codeOf,
  deferred,
  eventually,
  Fixture,
  proxy,
  recordOf,
  replayed,
  sharedNode,
  sharedReplays,
  suspended,
} from "./helpers.js";

const node = sharedNode();
const nothing = () => null;

/** Races a step that only the booking ends against `rival`, and returns the winner. */
async function book(run: Run, rival: () => Promise<string>): Promise<string> {
  const booked = deferred();
  const slow = run.step("slow", () => booked.promise.then(() => "slow"));
  const winner = await Promise.race([slow, rival()]);
  await run.step("book", () => booked.resolve());
  return winner;
}

/** Races two signals of which `earlier` was sent first, after the deadline has won a select. */
async function raceAfterSelect(f: Fixture, run: Run, earlier: string): Promise<string> {
  await run.step("send", async () => {
    for (const name of [earlier, earlier === "reply" ? "deadline" : "reply"]) {
      await f.app.signal(run.id, name, name);
      await sleep(5); // times of readiness are in milliseconds
    }
  });
  const [deadline, reply] = [run.onSignal<string>("deadline"), run.onSignal<string>("reply")];
  await run.select({ deadline });
  const winner = await Promise.race([deadline, reply]);
  await run.step(`after ${winner}`, nothing);
  return winner;
}

/** Like p-queue, it starts a task in the async context of the one that has just finished. */
function queue(): <T>(task: () => Promise<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  return (task) =>
    new Promise((resolve) => {
      const next = () => {
        waiting.shift();
        waiting[0]?.();
      };
      if (waiting.push(() => resolve(task().finally(next))) === 1) waiting[0]?.();
    });
}

for (const version of [undefined, 1]) {
  void describe(version ? "a strict replay" : "a lenient replay", { concurrency: true }, () => {
    const replay = sharedReplays(node, version);

    test("has the same winner if that branch is slow before its step", async () => {
      const seen = await replay((run) => book(run, () => sleep(150).then(() => run.step("fast", () => "fast"))));
      assert.deepEqual(seen, ["fast", "fast"]);
    });

    test("has the same winner if that branch is slow after its step", async () => {
      const seen = await replay((run) =>
        book(run, () => run.step("fast", () => "fast").then((offer) => sleep(150, offer))),
      );
      assert.deepEqual(seen, ["fast", "fast"]);
    });

    test("has the same winner if the loser made its last call after the race", async () => {
      const seen = await replay(async (run) => {
        const booked = deferred();
        const branch = async (name: string, pause: () => unknown) => {
          await run.step(`${name} login`, nothing);
          await pause();
          return run.step(`${name} quote`, () => name);
        };
        const slow = branch("slow", () => run.attempt === 1 && booked.promise);
        const winner = await Promise.race([slow, branch("fast", () => sleep(100))]);
        await run.step(`book ${winner}`, nothing);
        booked.resolve();
        await slow;
        return winner;
      });
      assert.deepEqual(seen, ["fast", "fast"]);
    });

    test("does not overtake an item of a map that is busy after its step", async () => {
      const seen = await replay(async (run) => {
        const finished: string[] = [];
        const pushed = deferred();
        const item = async (name: string) => {
          await run.step("fetch", () => (name === "a" ? null : pushed.promise.then(() => sleep(400, null))));
          if (name === "a") await sleep(50);
          finished.push(name);
          pushed.resolve();
        };
        await run.map("m", ["a", "b"], item, { limit: 2 });
        return finished.join("");
      });
      assert.deepEqual(seen, ["ab", "ab"]);
    });

    test("retries an item of a map although an earlier one has a step error", async (t) => {
      const f = new Fixture(t, [node()]);
      const caught: unknown[] = [];
      const job = f.app.job(f.kind, { version }, async (run) => {
        const item = async (name: string) => {
          if (name === "declined") await run.step(name, () => Promise.reject(new PermanentError(name)));
          if (run.attempt === 1) throw new RetryableError("busy", "busy", { afterMs: 1 });
          await run.sleep("pack", 400);
          await run.step(name, () => void caught.push(name));
        };
        await run.map("m", ["declined", "ship"], item, { limit: 2 }).catch((error: unknown) => {
          if (!(error instanceof StepError)) throw error;
          caught.push(error.code);
        });
      });
      f.work();
      await job.result((await job.submit(null)).id);
      assert.deepEqual(caught, ["ship", "declined"]);
    });

    test("lets a native timeout fire again", async () => {
      const seen = await replay((run) => book(run, () => sleep(150, "timeout")));
      assert.deepEqual(seen, ["timeout", "timeout"]);
    });

    test("restarts if withholding an outcome makes a native timeout fire", async () => {
      const effects: string[] = [];
      let timeoutMs: number | undefined;
      const seen = await replay(async (run) => {
        const called = deferred();
        const other = sleep(800).then(() => run.step("other", () => called.resolve()));
        await run.step("prepare", () => sleep(700));
        const calledAt = performance.now();
        const card = run.step("card", () => called.promise.then(() => "card"));
        // The first run has the card after about 100 ms, and an instant replay only after 800 ms.
        const paid = await (timeoutMs ? Promise.race([card, sleep(timeoutMs, "wallet")]) : card);
        timeoutMs ??= performance.now() - calledAt + 200;
        await run.step(`${paid} receipt`, () => effects.push(paid));
        await other;
        return paid;
      });
      assert.deepEqual([seen, effects], [["card", "card"], ["card"]]);
    });

    test("restarts if a download makes a native timeout fire", async (t) => {
      const slow = await proxy(t, node(), async ({ method, forward }) => {
        if (method === "ReadValue") await sleep(300);
        return forward();
      });
      const seen = await replayed(new Fixture(t, [slow]), version, async (run) => {
        const report = run.step("report", () => "x".repeat(1_100_000)).then(() => "report");
        // The first run has no timeout, so that a busy machine cannot fail the test.
        const first = await (run.attempt === 1 ? report : Promise.race([report, sleep(100, "timeout")]));
        return run.step(`send ${first}`, () => first);
      });
      assert.deepEqual(seen, ["report", "report"]);
    });

    test("repeats the timeout of a step at once", async (t) => {
      const f = new Fixture(t, [node()]);
      const aborted: boolean[] = [];
      const job = f.app.job(f.kind, { version }, (run) =>
        run.step(
          "outer",
          async ({ signal }) => {
            const hang = () => once(signal, "abort").then(() => signal.throwIfAborted());
            const code = await run.step("inner", hang).catch(codeOf);
            aborted.push(signal.aborted);
            await run.cleanup(() => run.waitFor("go"));
            return code;
          },
          { timeoutMs: run.attempt === 1 ? 300 : 3_600_000 },
        ),
      );
      f.work();
      const { id } = await job.submit(null);
      await suspended(node(), id);
      await f.app.signal(id, "go");
      assert.deepEqual([await job.result(id), aborted], ["interrupted", [true, true]]);
    });

    test("orders the inner calls of a step that is retried in its attempt", async (t) => {
      const f = new Fixture(t, [node()]);
      const winners: string[] = [];
      const job = f.app.job(f.kind, { version }, (run) =>
        run.step("outer", async () => {
          winners.push(await book(run, () => sleep(150, "timeout")));
          if (winners.length === 1) throw new RetryableError("busy", "busy", { afterMs: 1 });
        }),
      );
      f.work();
      const { attempts } = await f.app.wait((await job.submit(null)).id);
      assert.deepEqual([attempts, winners], [1, ["timeout", "timeout"]]);
    });

    test("finds a call that was made in another job's async context", async (t) => {
      const f = new Fixture(t, [node()]);
      const enqueue = queue();
      let charges = 0;
      let queued = 0;
      const job = f.app.job(f.kind, { version }, async (run) => {
        const charge = () => eventually(() => queued >= 2).then(() => ++charges);
        queued++;
        await run.scope("payment", () => enqueue(() => run.step("charge", charge)));
        await run.waitFor("shipped");
      });
      f.work();
      const jobs = await job.submitMany([{ input: null }, { input: null }]);
      for (const { id } of jobs) await suspended(node(), id);
      for (const { id } of jobs) {
        await f.app.signal(id, "shipped");
        await job.result(id);
      }
      assert.equal(charges, 2);
    });

    test("finds a call that it makes in another job's async context", async () => {
      const enqueue = queue();
      const free = deferred();
      let charges = 0;
      // Its context is that of the test, which is as foreign as that of another job.
      const occupy = deferred();
      void occupy.promise.then(() => enqueue(() => free.promise));
      await replay(async (run) => {
        if (run.attempt === 2) {
          occupy.resolve();
          await sleep(1);
        }
        const paid = run.scope("payment", () => enqueue(() => run.step("charge", () => ++charges)));
        if (run.attempt === 2) free.resolve();
        await paid;
      });
      assert.equal(charges, 1);
    });

    test("finds a call whose context has come back to its job through another", async (t) => {
      const f = new Fixture(t, [node()]);
      const enqueue = queue();
      const [paying, queued, shipping] = [deferred(), deferred(), deferred()];
      let shipments = 0;
      const other = f.app.job(`${f.kind}-other`, (run) => {
        const done = enqueue(() => run.step("other", () => shipping.promise));
        queued.resolve();
        return done;
      });
      void paying.promise.then(() => other.submit(null));
      await replayed(f, version, async (run) => {
        paying.resolve();
        await run.scope("payment", () => enqueue(() => run.step("charge", () => queued.promise)));
        const shipped = run.scope("delivery", () => enqueue(() => run.step("ship", () => ++shipments)));
        shipping.resolve();
        await shipped;
      });
      assert.equal(shipments, 1);
    });

    test("has a trace that is longer than one request", async () => {
      const seen = await replay(async (run) => {
        const timers = Array.from({ length: 1100 }, (_, i) => run.timer(`timer ${i}`, 3_600_000));
        return [timers.length, await book(run, () => sleep(150, "timeout"))];
      });
      assert.deepEqual(seen.at(-1), [1100, "timeout"]);
    });
  });
}

void describe("replay", { concurrency: true }, () => {
  test("a removed branch delays one lenient job of its kind, with a warning", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async (run) => {
      const removed = run.attempt === 1 ? run.step("removed", () => sleep(20)) : undefined;
      await Promise.all([removed, run.step("kept", nothing)]);
      await run.waitFor("go");
    });
    f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "100" });
    const jobs = await job.submitMany([{ input: null }, { input: null }]);
    const warned = [];
    for (const { id } of jobs) {
      await suspended(node(), id);
      await f.app.signal(id, "go");
      await job.result(id);
      warned.push((await recordOf(node(), id)).includes("stopped waiting"));
    }
    assert.deepEqual([warned, f.versionAdvice], [[true, false], 1]);
  });

  test("a lenient job keeps its winner although another job has skipped that call", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async (run, skips: boolean) => {
      const decided = deferred();
      const slow = run.step("slow", () => decided.promise.then(() => "slow"));
      const fast = async () => {
        await sleep(100);
        await run.step("fast", nothing);
        return "fast";
      };
      const winner = await (skips && run.attempt > 1 ? slow : Promise.race([slow, fast()]));
      decided.resolve();
      await slow;
      await run.waitFor("go");
      return winner;
    });
    f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "300" });
    const jobs = await job.submitMany([{ input: true }, { input: false }]);
    const winners = [];
    for (const { id } of jobs) await suspended(node(), id);
    for (const { id } of jobs) {
      await f.app.signal(id, "go");
      winners.push(await job.result(id));
    }
    assert.deepEqual(winners, ["slow", "fast"]);
  });

  test("a sequential lenient handler reorders its steps without waiting for them", async (t) => {
    const f = new Fixture(t, [node()]);
    const handler = async (run: Run) => {
      for (const name of run.attempt === 1 ? ["a", "b", "removed"] : ["b", "new", "a"]) await run.step(name, nothing);
    };
    await replayed(f, undefined, handler, { HOLDFAST_REPLAY_TIMEOUT_MS: "3600000" });
    assert.deepEqual(f.warnings, []);
  });

  test("a native race of waits goes by the time at which they were ready", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      await run.step("signal", () => f.app.signal(run.id, "reply", "reply"));
      const [deadline, reply] = [run.timer("deadline", 20), run.onSignal("reply")];
      await run.sleep("both are ready", 40);
      return Promise.race([deadline, reply]);
    });
    f.work();
    assert.equal(await job.result((await job.submit(null)).id), "reply");
  });

  for (const earlier of ["reply", "deadline"]) {
    test(`a future that has won a select wins a native race only if it was earlier: ${earlier}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const seen = await replayed(f, 1, (run) => raceAfterSelect(f, run, earlier));
      assert.deepEqual(seen, [earlier, earlier]);
    });
  }

  test("the winner of a native race in a run that stored no trace stands", async (t) => {
    // The first run writes the journal as 0.3.0 did, and does not learn when its outcomes were ready.
    let old = true;
    const url = await proxy(t, node(), async ({ method, body, forward }) => {
      if (!old || method !== "AdvanceJobs") return forward();
      const tracing = ["trace", "store_trace", "provisional"];
      const untraced = JSON.parse(body, (key, value: unknown) => (tracing.includes(key) ? undefined : value)) as object;
      const text = (await call(node(), method, untraced)).replaceAll('"ready_ms"', '"unknown"');
      const { statuses } = JSON.parse(text) as { statuses: object[] };
      return Response.json({ statuses: statuses.map((status) => ({ ...status, trace_stored: true })) });
    });
    const f = new Fixture(t, [url]);
    const winners = new Set<string>();
    const job = f.app.job(f.kind, async (run) => {
      winners.add(await raceAfterSelect(f, run, "reply"));
      for (const name of ["first replay", "second replay"]) await run.waitFor(name);
    });
    f.work();
    const { id } = await job.submit(null);
    await eventually(() => winners.size > 0);
    for (const name of ["first replay", "second replay"]) {
      await suspended(node(), id);
      old = false;
      await f.app.signal(id, name);
    }
    await job.result(id);
    assert.deepEqual([...winners], ["deadline"]);
  });

  test("map bounds its concurrency, runs every item, and throws the first item's error", async (t) => {
    const started: number[] = [];
    let [running, most] = [0, 0];
    const seen = await replayed(new Fixture(t, [node()]), 1, async (run) => {
      const work = async (n: number) => {
        started.push(n);
        most = Math.max(most, ++running);
        await eventually(() => started.length >= (n === 0 ? 4 : 2));
        running--;
        if (n < 2) throw new PermanentError(`bad ${n}`);
      };
      const failed = run.map("work", [0, 1, 2, 3], (n) => run.step("step", () => work(n)), { limit: 2 });
      const error = (await failed.catch((thrown: unknown) => thrown)) as StepError;
      const others = (error.cause as AggregateError).errors as StepError[];
      const paths = [error, ...others].map(({ path }) => path);
      return [paths, await run.map("double", new Set([1, 2, 3]), (n, i) => n * 2 + i, { limit: Infinity })];
    });
    assert.deepEqual([started, most], [[0, 1, 2, 3], 2]);
    assert.deepEqual(seen.at(-1), [
      ["work/0/step", "work/1/step"],
      [2, 5, 8],
    ]);
  });
});

for (const limit of [1, 2]) {
  test(`items that have failed outside steps catch up within a limit of ${limit}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const items = [0, 1, 2, 3, 4, 5];
    const sent: number[] = [];
    let running = 0;
    const send = async (n: number) => {
      sent.push(n);
      const crowd = ++running;
      await sleep(10);
      running--;
      return crowd <= limit;
    };
    const job = f.app.job(f.kind, { version: 1 }, (run) => {
      const item = async (n: number) => {
        const fails = n >= 1 && n <= 3;
        if (fails && run.attempt === 1) throw new RetryableError("parse", "parse", { afterMs: 1 });
        const withinLimit = await run.step("send", () => send(n));
        if (fails) await run.sleep("replay", 300);
        return withinLimit;
      };
      return run.map("m", items, item, { limit });
    });
    f.work();
    assert.deepEqual(await job.result((await job.submit(null)).id), Array(6).fill(true));
    assert.deepEqual(sent.sort(), items);
  });
}
