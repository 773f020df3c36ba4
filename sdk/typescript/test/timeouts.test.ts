// Timeouts in a replay: native ones, those of steps, and that of the attempt.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Run } from "holdfast-sdk";
import type { TraceEvent } from "../src/wire.js";
import {
  block,
  deferred,
  eventually,
  Fixture,
  proxy,
  replayed,
  sharedNode,
  sharedReplays,
  suspended,
  warningsOf,
} from "./helpers.js";

const node = sharedNode();
const nothing = () => null;
const hourMs = 3_600_000;

/**
 * Returns a handler that pays under a timeout beside another branch. In the second attempt, that branch makes its
 * call only after the payment has ended, so withholding the payment for it makes the timeout fire.
 */
function payBesideSlowBranch(shape: "direct" | "after a step" | "acted on later"): (run: Run) => Promise<string> {
  let timeoutMs: number | undefined;
  return async (run) => {
    const [paying, called, ended] = [deferred(), deferred(), deferred()];
    const other = async () => {
      await (run.attempt === 2 ? ended.promise.then(() => sleep(20)) : paying.promise);
      const step = run.step("other", () => ended.promise);
      called.resolve();
      await step;
    };
    const pay = async () => {
      if (shape === "after a step") await run.step("reserve", nothing);
      const card = run.step("card", () => called.promise.then(() => "card"));
      paying.resolve();
      return card;
    };
    const pending = other();
    const startedAt = performance.now();
    // The first run has no timeout, so that a busy machine cannot fail the test.
    const paid = await (timeoutMs ? Promise.race([pay(), sleep(timeoutMs, "wallet")]) : pay());
    timeoutMs ??= performance.now() - startedAt + 200;
    ended.resolve();
    if (shape === "acted on later") await pending;
    await Promise.all([run.step("receipt", nothing), pending]);
    return paid;
  };
}

/** Returns a proxy that adds the events which a worker sends to a list. */
function recordTrace(t: TestContext, events: TraceEvent[]): Promise<string> {
  return proxy(t, node(), ({ method, body, forward }) => {
    const { attempts = [] } =
      method === "AdvanceJobs" ? (JSON.parse(body) as { attempts?: { trace?: TraceEvent[] }[] }) : {};
    events.push(...attempts.flatMap(({ trace = [] }) => trace));
    return forward();
  });
}

/** Starts a native timeout that the test fires by hand. For the worker, it has then waited for `ms`. */
function manualTimeout(ms: number): { timedOut: Promise<undefined>; fire: () => void; clear: () => void } {
  const { promise, resolve } = deferred();
  const timer = setTimeout(resolve, ms);
  const clear = () => clearTimeout(timer);
  const fire = () => {
    timer._onTimeout();
    clear();
  };
  return { timedOut: promise, fire, clear };
}

/** In the first run, a step loses to a timeout of `ms` without waiting for it. A replay has a real one. */
async function loseToLongTimeout(run: Run, ms: number): Promise<void> {
  const { timedOut, fire, clear } = manualTimeout(ms);
  const card = run.step("card", fire);
  await Promise.race([card, timedOut]).finally(clear);
  await card;
}

/** Races a step against a timeout that wins, and makes no call until the step has finished. */
async function loseToTimeout(run: Run, timeout: Promise<unknown>): Promise<string> {
  const timedOut = timeout.then(() => "wallet");
  const card = run.step("card", () => timedOut.then(() => sleep(20, "card")));
  const paid = await Promise.race([card, timedOut]);
  await card;
  return paid;
}

for (const version of [undefined, 1]) {
  void describe(`a native timeout with version ${version ?? 0}`, { concurrency: true }, () => {
    const replay = sharedReplays(node, version);

    for (const shape of ["direct", "after a step", "acted on later"] as const) {
      test(`does not win against an outcome that is withheld for a slower branch: ${shape}`, async (t) => {
        const f = new Fixture(t, [node()]);
        const seen = await replayed(f, version, payBesideSlowBranch(shape));
        // A strict job keeps the order, and so has to wait for an attempt in which the branch is faster.
        assert.deepEqual([seen, f.warnings.includes("job attempt failed")], [["card", "card"], version === 1]);
      });
    }

    test("is not suspected of a branch that merely sleeps", async () => {
      let runs = 0;
      let tookMs = 0;
      await replay(async (run) => {
        runs++;
        const [second, third] = [deferred(), deferred()];
        const call = async (name: string, after: Promise<unknown>, called: () => void, until?: Promise<unknown>) => {
          await after;
          const step = run.step(name, () => until);
          called();
          await step;
        };
        const startedAt = performance.now();
        const first = call("first", sleep(1), nothing, second.promise);
        // In the replay, the third call overtakes the outcome of the first, which waits for the second.
        await Promise.all([
          first.then(() => (tookMs ||= performance.now() - startedAt)),
          call("second", runs === 1 ? sleep(5) : third.promise, second.resolve, third.promise),
          call("third", runs === 1 ? first : sleep(tookMs + 50), third.resolve),
        ]);
      });
      assert.equal(runs, 2);
    });

    const timeouts = {
      "a timer": () => sleep(100),
      "AbortSignal.timeout": () => once(AbortSignal.timeout(100), "abort"),
    };
    for (const [name, timeout] of Object.entries(timeouts)) {
      test(`fires again although its loser has finished before the next call: ${name}`, async () => {
        let runs = 0;
        const seen = await replay(async (run) => {
          runs++;
          return loseToTimeout(run, timeout());
        });
        assert.deepEqual([seen, runs], [["wallet", "wallet"], 2]);
      });
    }

    test("does not make the timeout of another branch fire while its loser waits", async () => {
      let runs = 0;
      let timeoutMs: number | undefined;
      const seen = await replay(async (run) => {
        runs++;
        const shipping = deferred();
        const timedOut = sleep(2000, "wallet");
        const card = run.step("card", () => shipping.promise);
        const ship = async () => {
          await run.step("label", () => sleep(1900));
          const startedAt = performance.now();
          const shipped = run.step("ship", async () => {
            await timedOut;
            shipping.resolve();
            await card;
            return "sent";
          });
          // The first run has no timeout, so that a busy machine cannot fail the test.
          const outcome = await (timeoutMs ? Promise.race([shipped, sleep(timeoutMs, "late")]) : shipped);
          timeoutMs ??= Math.max(1500, performance.now() - startedAt + 200);
          return outcome;
        };
        return Promise.all([Promise.race([card, timedOut]), ship()]);
      });
      assert.deepEqual([seen[1], runs], [["wallet", "sent"], 2]);
    });

    test("fires again if the handler awaits the future that has lost once more", async () => {
      const seen = await replay(async (run) => {
        const released = deferred();
        const busy = run.step("busy", () => released.promise);
        const timer = run.timer("timer", 500);
        const winner = await Promise.race([timer, sleep(50, "timeout")]);
        await timer;
        released.resolve();
        await busy;
        return winner;
      });
      assert.deepEqual(seen, ["timeout", "timeout"]);
    });

    test("is not awaited again and again by a loop that polls a future", async () => {
      const seen = await replay(async (run) => {
        const released = deferred();
        const busy = run.step("busy", () => released.promise);
        const done = run.timer("timer", 500);
        while ((await Promise.race([done, sleep(50, "timeout")])) === "timeout");
        released.resolve();
        await busy;
        return "done";
      });
      assert.deepEqual(seen, ["done", "done"]);
    });

    for (const pauseMs of [10, 1200]) {
      test(`does not win if the step has cleared it, beside a pause of ${pauseMs} ms`, async () => {
        const seen = await replay(async (run) => {
          const stalled = deferred();
          const pause = sleep(pauseMs);
          const firstByte = setTimeout(stalled.resolve, 1000);
          const download = run.step("download", () => {
            clearTimeout(firstByte);
            return sleep(1300, "done");
          });
          const [winner] = await Promise.all([Promise.race([download, stalled.promise.then(() => "stalled")]), pause]);
          clearTimeout(firstByte);
          await download;
          return winner;
        });
        assert.equal(seen[1], seen[0]);
      });
    }

    test("fires again in the cleanup of a canceled job", async (t) => {
      const f = new Fixture(t, [node()]);
      const undone: string[] = [];
      const job = f.app.job(f.kind, { version, cleanupTimeoutMs: hourMs }, async (run) => {
        const paid = await loseToTimeout(run, sleep(300));
        try {
          await run.waitFor("never");
        } finally {
          await run.cleanup(() => run.step("undo", () => undone.push(paid)));
        }
      });
      f.work();
      const { id } = await job.submit(null);
      await suspended(f.node, id);
      await f.app.cancel(id);
      await assert.rejects(job.result(id));
      assert.deepEqual(undone, ["wallet"]);
    });

    test("is not skipped silently if a cleanup has no time for it", async (t) => {
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 80_000 }, async (run) => {
        await loseToLongTimeout(run, 30_000);
        await run.waitFor("never");
      });
      f.work();
      const { id } = await job.submit(null);
      await suspended(f.node, id);
      await f.app.cancel(id);
      await assert.rejects(job.result(id));
      assert.match((await warningsOf(f.node, id)).join(), /no time for the native timer that began with "card"/);
    });

    test("is not skipped silently if the attempt has no time for it", async (t) => {
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version, attemptTimeoutMs: 50_000 }, async (run) => {
        // This is within the minute that a lenient replay waits at most.
        await loseToLongTimeout(run, 50_000);
        await run.waitFor("replay");
      });
      f.work();
      const { id } = await job.submit(null);
      await suspended(f.node, id);
      await f.app.signal(id, "replay");
      const report = async () => (version ? (await f.app.get(id)).error?.message : (await warningsOf(f.node, id))[0]);
      await eventually(async () => (await report()) !== undefined);
      assert.match((await report()) ?? "", /no time for the native timer that began with "card"/);
    });

    test("is not awaited if it is cleared by the step", async () => {
      const fired: number[] = [];
      await replay(async (run) => {
        const timer = setTimeout(() => fired.push(run.attempt), 1000);
        await run.step("card", async () => {
          clearTimeout(timer);
          await sleep(1100);
        });
        clearTimeout(timer);
      });
      assert.ok(!fired.includes(2));
    });

    // To await one of the next two timers, a strict replay would take an hour, and a lenient one would warn.
    test("is not awaited if it only logs", async () => {
      const [id = ""] = await replay(async (run) => {
        const timer = setTimeout(nothing, hourMs);
        await run.step("card", () => timer._onTimeout());
        clearTimeout(timer);
        return run.id;
      });
      assert.deepEqual(await warningsOf(node(), id), []);
    });

    test("is not awaited if it has lost, and was left running", async () => {
      const [id = ""] = await replay(async (run) => {
        const { timedOut, fire, clear } = manualTimeout(hourMs);
        await Promise.race([run.step("card", nothing), timedOut]);
        await run.step("ship", fire);
        clear();
        return run.id;
      });
      assert.deepEqual(await warningsOf(node(), id), []);
    });
  });
}

test("a timeout that needs some ticks to win its race wins again", async (t) => {
  const seen = await replayed(new Fixture(t, [node()]), 1, (run) => {
    const timeout = sleep(10).then(async () => {
      for (let i = 0; i < 5; i++) await new Promise((resolve) => process.nextTick(resolve));
    });
    return loseToTimeout(run, timeout);
  });
  assert.deepEqual(seen, ["wallet", "wallet"]);
});

void describe("timeouts", { concurrency: true }, () => {
  test("a lenient job that restarts does not sit out a long step again", async (t) => {
    const aged = await proxy(t, node(), async ({ method, forward }) => {
      if (method !== "PollJobs") return forward();
      // An hour passes between the first event, which is the call of the long step, and the others.
      const age = (key: string, trace: unknown) =>
        key === "trace"
          ? (trace as TraceEvent[]).map((event, i) => ({ ...event, at_ms: i && event.at_ms + hourMs }))
          : trace;
      return Response.json(JSON.parse(await (await forward()).text(), age));
    });
    const pay = payBesideSlowBranch("direct");
    const seen = await replayed(new Fixture(t, [aged]), undefined, (run) =>
      run.step("long", nothing).then(() => pay(run)),
    );
    assert.deepEqual(seen, ["card", "card"]);
  });

  test("a timeout wins again if it began before a call that was shorter", async (t) => {
    const seen = await replayed(new Fixture(t, [node()]), 1, (run) => {
      const timeout = sleep(300);
      block(run.attempt === 1 ? 100 : 0);
      return loseToTimeout(run, timeout);
    });
    assert.deepEqual(seen, ["wallet", "wallet"]);
  });

  test("a timer that is refreshed after it has fired keeps its stack depth", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async () => {
      const depths = new Set<number | undefined>();
      let fired = deferred();
      const timer = setTimeout(() => {
        depths.add(new Error().stack?.split("\n").length);
        fired.resolve();
      }, 1);
      for (let round = 0; round < 3; round++) {
        await fired.promise;
        await sleep(1);
        fired = deferred();
        timer.refresh();
      }
      clearTimeout(timer);
      return depths.size;
    });
    f.work();
    assert.equal(await job.result((await job.submit(null)).id), 1);
  });

  test("a strict job stores that a timeout has won before its next step starts", async (t) => {
    const events: TraceEvent[] = [];
    const f = new Fixture(t, [await recordTrace(t, events)]);
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      await loseToTimeout(run, sleep(100));
      return run.step("refund", () => events.some(({ path, deadline }) => path === "card" && deadline));
    });
    f.work();
    assert.equal(await job.result((await job.submit(null)).id), true);
  });

  test("the trace has the duration of a call, also if a later run gets its outcome", async (t) => {
    const events: TraceEvent[] = [];
    const f = new Fixture(t, [await recordTrace(t, events)]);
    const job = f.app.job(f.kind, async (run) => {
      if (run.attempt > 1) await sleep(200);
      const calledAt = performance.now();
      await run.waitFor("go");
      const tookMs = performance.now() - calledAt;
      return run.step("report", () => tookMs);
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    const tookMs = await job.result(id);
    const timeOf = (type: string) => events.find((event) => event.type === type && event.path === "go")?.at_ms ?? NaN;
    const recordedMs = timeOf("received") - timeOf("called");
    assert.ok(recordedMs >= 0 && recordedMs <= tookMs + 1, `${recordedMs} ms for ${tookMs} ms`);
  });

  test("a step does not repeat a timeout on which its last run had not acted", async (t) => {
    const f = new Fixture(t, [node()]);
    const [gaveUp, stored] = [deferred(), deferred()];
    const job = f.app.job(f.kind, async (run) => {
      const stopping = once(run.signal, "abort");
      const outer = async ({ signal }: { signal: AbortSignal }) => {
        await run.step("inner", () => once(signal, "abort").then(nothing));
        gaveUp.resolve();
        if (run.attempt > 1) return signal.aborted;
        await stopping;
        throw new Error("the worker has stopped");
      };
      const aborted = run.step("outer", outer, { timeoutMs: run.attempt === 1 ? 100 : hourMs });
      await run.step("store the trace", () => gaveUp.promise);
      stored.resolve();
      return aborted;
    });
    const stop = f.work();
    const { id } = await job.submit(null);
    await stored.promise;
    await stop();
    f.work();
    assert.equal(await job.result(id), false);
  });

  for (const version of [undefined, 1]) {
    test(`a removed step does not use up the attempt, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version, attemptTimeoutMs: 8000 }, async (run) => {
        await Promise.all([run.attempt === 1 && run.step("removed", nothing), run.step("kept", nothing)]);
        await run.waitFor("go");
      });
      f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: String(hourMs) });
      const { id } = await job.submit(null);
      await suspended(node(), id);
      await f.app.signal(id, "go");
      await eventually(async () => {
        const { state, error } = await f.app.get(id);
        return state !== "running" || error !== undefined;
      });
      assert.equal((await f.app.get(id)).error?.code, version && "replay_diverged");
    });
  }
});
