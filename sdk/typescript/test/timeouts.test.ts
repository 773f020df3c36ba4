// Timeouts in a replay: native ones, those of steps, and that of the attempt.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Run } from "holdfast-sdk";
import type { TraceEvent } from "../src/wire.js";
import { block, deferred, eventually, Fixture, proxy, replayed, sharedNode, suspended } from "./helpers.js";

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

for (const version of [undefined, 1]) {
  void describe(`a native timeout with version ${version ?? 0}`, { concurrency: true }, () => {
    for (const shape of ["direct", "after a step", "acted on later"] as const) {
      test(`does not win against an outcome that is withheld for a slower branch: ${shape}`, async (t) => {
        const f = new Fixture(t, [node()]);
        const seen = await replayed(f, version, payBesideSlowBranch(shape));
        // A strict job keeps the order, and so has to wait for an attempt in which the branch is faster.
        assert.deepEqual([seen, f.warnings.includes("job attempt failed")], [["card", "card"], version === 1]);
      });
    }

    test("is not suspected of a branch that merely sleeps", async (t) => {
      let runs = 0;
      let tookMs = 0;
      await replayed(new Fixture(t, [node()]), version, async (run) => {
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
      test(`fires again although its loser has finished before the next call: ${name}`, async (t) => {
        let runs = 0;
        const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
          runs++;
          const timedOut = timeout().then(() => "wallet");
          const card = run.step("card", () => timedOut.then(() => sleep(20, "card")));
          const paid = await Promise.race([card, timedOut]);
          await card;
          return paid;
        });
        assert.deepEqual([seen, runs], [["wallet", "wallet"], 2]);
      });
    }

    test("does not win in a replay if the outcome has overtaken it on a busy event loop", async (t) => {
      const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
        const hint = sleep(1);
        const timedOut = sleep(1000, "wallet");
        const fast = run.step("fast", () => hint.then(nothing));
        const card = run.step("card", () => hint.then(() => "card"));
        // If both outcomes arrive in one response, no timer fires between them.
        const blocked = fast.then(() => block(run.attempt === 1 ? 1100 : 0));
        const [paid] = await Promise.all([Promise.race([card, timedOut]), blocked]);
        return paid;
      });
      assert.equal(seen[1], seen[0]);
    });

    test("does not restart the handler for an outcome that waits behind its loser", async (t) => {
      let runs = 0;
      const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
        runs++;
        const timedOut = sleep(1000, "wallet");
        const card = run.step("card", () => timedOut.then(() => sleep(20, "card")));
        const other = async () => {
          await run.step("stock", () => sleep(700));
          await run.step("ship", () => card.then(nothing));
        };
        const [paid] = await Promise.all([Promise.race([card, timedOut]), other()]);
        return paid;
      });
      assert.deepEqual([seen, runs], [["wallet", "wallet"], 2]);
    });

    test("is not awaited if it has lost, and was left running", async (t) => {
      const fired: number[] = [];
      const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
        const timedOut = sleep(1500).then(() => fired.push(run.attempt));
        await Promise.race([run.step("card", nothing), timedOut]);
        await run.step("ship", () => timedOut);
        return fired.includes(run.attempt);
      });
      assert.deepEqual(seen, [true, false]);
    });
  });
}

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

  test("the trace has the duration of a call, also if a later run gets its outcome", async (t) => {
    const events: TraceEvent[] = [];
    const watching = await proxy(t, node(), ({ method, body, forward }) => {
      const { attempts = [] } =
        method === "AdvanceJobs" ? (JSON.parse(body) as { attempts?: { trace?: TraceEvent[] }[] }) : {};
      events.push(...attempts.flatMap(({ trace = [] }) => trace));
      return forward();
    });
    const f = new Fixture(t, [watching]);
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
