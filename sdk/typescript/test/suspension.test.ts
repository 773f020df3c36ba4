import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Run } from "holdfast-sdk";
import { codeOf, deferred, eventually, Fixture, limiter, proxy, recordOf, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
const nothing = () => null;
const isProvisional = async (id: string) => /"provisional":\s*true/.test(await recordOf(node(), id));

/** Submits a job, cancels it once it is suspended, and waits for its end. */
async function cancel(f: Fixture, version: number | undefined, handler: (run: Run) => Promise<unknown>) {
  const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 60_000 }, handler);
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.cancel(id);
  assert.equal((await f.app.wait(id)).state, "cancelled");
}

void describe("suspension", { concurrency: true }, () => {
  test("a worker that stops leaves it provisional, so that the job wakes by itself", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => run.waitFor("never"));
    const stop = f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await stop();
    assert.ok(await isProvisional(id));
  });

  test("a branch that polls beside a wait does not need a replay for each pause", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, async (run) => {
      void run.waitFor("abort");
      for (const name of ["a", "b", "c", "d"]) await sleep(150).then(() => run.step(name, nothing));
    });
    f.work();
    assert.ok((await f.app.wait((await job.submit(null)).id)).attempts <= 2);
  });

  for (const version of [undefined, 1]) {
    test(`a late call wakes the job after the confirmation, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version }, async (run) => {
        const reply = run.waitFor("reply");
        await (run.attempt === 1 ? confirmed.promise : sleep(5));
        await run.step("request", () => f.app.signal(run.id, "reply", "pong"));
        return reply;
      });
      const confirmed = deferred();
      f.work({}, { HOLDFAST_TEST_NO_DELAYS: "1" });
      const { id } = await job.submit(null);
      await suspended(node(), id);
      await eventually(async () => !(await isProvisional(id)));
      await sleep(100); // makes the call late enough for the replay to wait for it
      confirmed.resolve();
      assert.equal(await job.result(id), "pong");
      assert.equal(f.warnings.length, 1);
    });

    test(`a step that races its work against a wait gets a warning, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const job = f.app.job(f.kind, { version }, (run) => {
        const work = () => (run.attempt === 1 ? suspended(node(), run.id) : sleep(200));
        return run.step("export", () => Promise.race([work(), run.sleep("deadline", 3_600_000)]));
      });
      f.work();
      const { attempts } = await f.app.wait((await job.submit(null)).id);
      const warnings = f.warnings.filter((warning) => warning.includes("step contains a wait"));
      assert.deepEqual([attempts, warnings.length], [2, 1]);
    });
  }
});

void describe("a job that resumes before its late call", { concurrency: true, timeout: 60_000 }, () => {
  for (const shape of ["lenient", "strict"]) {
    test(`LateCall_BesidePoller: ${shape}`, async (t) => {
      const f = new Fixture(t, [node()]);
      let latest = 0;
      let mails = 0;
      const job = f.app.job(f.kind, { version: shape === "lenient" ? undefined : 1 }, async (run) => {
        latest = run.attempt;
        const work = async () => {
          // It ends only once the job has resumed, or if the worker does not suspend the job.
          for (let i = 0; i < 20 && latest === run.attempt; i++) await sleep(20);
          await sleep(20);
          await run.step("mail", () => mails++);
        };
        const poll = async () => {
          for (let i = 0; ; i++) await run.waitFor(`tick ${i}`);
        };
        await Promise.race([work(), poll()]);
      });
      f.work();
      const { id } = await job.submit(null);
      let ticks = 0;
      await eventually(async () => {
        assert.ok(latest < 16, "only a stay lets the branch end");
        if (await isProvisional(id)) await f.app.signal(id, `tick ${ticks++}`).catch(nothing);
        return mails > 0;
      });
      await job.result(id);
      assert.equal(mails, 1);
    });
  }

  test("Unwinding_ResumeOvertakesSuspension", async (t) => {
    const resumed = deferred();
    const delaying = await proxy(t, node(), async ({ body, forward }) => {
      const response = await forward();
      if (body.includes('"suspend":true')) await resumed.promise;
      return response;
    });
    const f = new Fixture(t, [delaying]);
    const lock = limiter(1);
    const job = f.app.job(f.kind, { version: 1 }, (run) => {
      if (run.attempt > 1) resumed.resolve();
      return lock(async () => {
        const timer = setTimeout(nothing, 3_600_000).unref();
        await run.waitFor("go").finally(() => clearTimeout(timer));
      });
    });
    f.work();
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    await job.result(id, { signal: t.signal });
  });
});

void describe("cancellation", { concurrency: true }, () => {
  test("a strict replay receives it where the job was, and another from the start", async (t) => {
    const reasons = await Promise.all(
      [1, undefined].map(async (version) => {
        const seen: boolean[] = [];
        await cancel(new Fixture(t, [node()]), version, async (run) => {
          await run.step("reserve", nothing);
          await sleep(20);
          seen.push(run.signal.aborted, run.cancelReason !== undefined);
          await run.waitFor("paid");
        });
        return seen.slice(2);
      }),
    );
    assert.deepEqual(reasons, [
      [false, false],
      [true, true],
    ]);
  });

  for (const version of [undefined, 1]) {
    test(`a step with recorded calls is entered to clean up, with version ${version ?? 0}`, async (t) => {
      const released: number[] = [];
      await cancel(new Fixture(t, [node()]), version, (run) => {
        const book = async (room: number) => {
          await run.step("reserve", nothing);
          await run.waitFor("paid").catch(async (error: unknown) => {
            await run.cleanup(() => run.step("release", () => released.push(room)));
            throw error;
          });
        };
        return run.map("rooms", [1, 2, 3], (room) => run.step("hotel", () => book(room)), { limit: 2 });
      });
      assert.deepEqual(released.sort(), [1, 2]);
    });

    test(`a cleanup gets the outcome of a child whose wait was interrupted, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const seen: unknown[] = [];
      const ids = deferred<string>();
      const payer = f.app.job(`${f.kind}-payer`, (run) => {
        ids.resolve(run.id);
        return run.waitFor<string>("pay");
      });
      await cancel(f, version, async (run) => {
        const payment = run.spawn("payment", payer, null, { compensating: true });
        const interrupted = await payment.then(nothing, codeOf);
        await run.cleanup(async () => {
          await run.step("pay", async () => f.app.signal(await ids.promise, "pay", "paid"));
          seen.push([interrupted, await run.allSettled([payment]), await payment]);
        });
      });
      assert.deepEqual(seen, [["interrupted", [{ status: "fulfilled", value: "paid" }], "paid"]]);
    });
  }

  test("it ends the wait of a lenient replay for a recorded call", async (t) => {
    const f = new Fixture(t, [node()]);
    const replaying = deferred();
    const job = f.app.job(f.kind, async (run) => {
      if (run.attempt > 1) replaying.resolve();
      await Promise.all([run.attempt === 1 && run.step("removed", nothing), run.step("kept", nothing)]);
      await run.waitFor("go");
    });
    f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "3600000" });
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.signal(id, "go");
    await replaying.promise;
    await f.app.cancel(id);
    assert.equal((await f.app.wait(id)).state, "cancelled");
  });

  test("a strict replay that is stuck receives it while most of the time for its cleanup is left", async (t) => {
    const f = new Fixture(t, [node()]);
    const released: number[] = [];
    const job = f.app.job(f.kind, { version: 1, cleanupTimeoutMs: 8000 }, async (run) => {
      const paid = run.waitFor("paid");
      await (run.attempt === 1 ? run.step("reserve", nothing) : once(run.signal, "abort"));
      await paid.catch(() => run.cleanup(() => run.step("release", () => released.push(run.attempt))));
    });
    f.work({}, { HOLDFAST_REPLAY_TIMEOUT_MS: "3600000" });
    const { id } = await job.submit(null);
    await suspended(node(), id);
    await f.app.cancel(id);
    assert.deepEqual([(await f.app.wait(id)).state, released], ["cancelled", [2]]);
  });

  test("a handler that has failed just before it gets another attempt to clean up", async (t) => {
    const f = new Fixture(t, [node()]);
    let released = 0;
    const job = f.app.job(f.kind, { version: 1, cleanupTimeoutMs: 60_000 }, async (run) => {
      if (run.attempt > 1) return run.cleanup(() => run.step("release", () => released++));
      // This step keeps the attempt open until the cancellation has arrived.
      const started = deferred();
      void run.step("slow", async ({ signal }) => {
        started.resolve();
        await Promise.all([once(signal, "abort"), f.app.cancel(run.id)]);
      });
      await started.promise;
      throw new Error("busy");
    });
    f.work();
    const { state } = await f.app.wait((await job.submit(null)).id);
    assert.deepEqual([state, released], ["cancelled", 1]);
  });

  test("a compensating child outlives its canceled parent", async (t) => {
    const f = new Fixture(t, [node()]);
    const ids = deferred<string>();
    const refund = f.app.job(`${f.kind}-refund`, (run) => {
      ids.resolve(run.id);
      return run.waitFor<string>("refunded");
    });
    await cancel(f, 1, (run) => run.all([run.spawn("refund", refund, null, { compensating: true })]));
    await f.app.signal(await ids.promise, "refunded", "refunded");
    assert.equal(await refund.result(await ids.promise), "refunded");
  });

  test("only the steps after it or in a cleanup block are marked as cleanup", async (t) => {
    const f = new Fixture(t, [node()]);
    const ids = deferred<string>();
    await cancel(f, 1, async (run) => {
      ids.resolve(run.id);
      await run.step("outside", nothing);
      await run.cleanup(() => run.step("before", nothing));
      await run.waitFor("paid").catch(() => run.cleanup(() => run.step("after", nothing)));
    });
    const body = JSON.stringify({ process_id: await ids.promise });
    const request = { method: "POST", headers: { "content-type": "application/json" }, body };
    const { events } = (await (await fetch(`${node()}/api/v1/EventsAfter`, request)).json()) as {
      events: { payload: { name?: string; cleanup?: boolean } }[];
    };
    assert.deepEqual(
      events.filter(({ payload }) => payload.cleanup).map(({ payload }) => payload.name),
      ["before", "after"],
    );
  });
});
