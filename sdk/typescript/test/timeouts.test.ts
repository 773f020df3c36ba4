// Timeouts in a replay: those of steps, that of the attempt, and what the trace records about native ones.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { TraceEvent } from "../src/values/wire.js";
import { block, deferred, eventually, Fixture, proxy, replayed, sharedNode, suspended } from "./helpers.js";
import { loseToTimeout, payBesideSlowBranch } from "./races.js";

const node = sharedNode();
const nothing = () => null;
const hourMs = 3_600_000;

/** Returns a proxy that adds the events which a worker sends to a list. */
function recordTrace(t: TestContext, events: TraceEvent[]): Promise<string> {
  return proxy(t, node(), ({ method, body, forward }) => {
    const { attempts = [] } =
      method === "AdvanceJobs" ? (JSON.parse(body) as { attempts?: { trace?: TraceEvent[] }[] }) : {};
    events.push(...attempts.flatMap(({ trace = [] }) => trace));
    return forward();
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

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("timeouts", { concurrency: 4 }, () => {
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
