// Native timeouts in a replay, with and without a version.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { Run } from "holdfast-sdk";
import {
  block,
  deferred,
  eventually,
  Fixture,
  replayed,
  sharedNode,
  sharedReplays,
  suspended,
  warningsOf,
} from "./helpers.js";
import { loseToTimeout, payBesideSlowBranch } from "./races.js";

const node = sharedNode();
const nothing = () => null;
const hourMs = 3_600_000;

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

for (const version of [undefined, 1]) {
  void describe(`a native timeout with version ${version ?? 0}`, { concurrency: true }, () => {
    const replay = sharedReplays(node, version);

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
      const lateRuns: number[] = [];
      const seen = await replay(async (run) => {
        const thisRun = ++runs;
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
          // A stall at the card's timeout restarts the handler, and the timers of the abandoned run still fire.
          if (outcome === "late" && thisRun === runs) lateRuns.push(thisRun);
          timeoutMs ??= Math.max(1500, performance.now() - startedAt + 200);
          return outcome;
        };
        return Promise.all([Promise.race([card, timedOut]), ship()]);
      });
      assert.deepEqual([seen[1], lateRuns], [["wallet", "sent"], []]);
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

// These run alone, because concurrent tests would stall the event loop. A replay cannot make up for a stall between
// two calls under one timeout (spec 9.16).
for (const version of [undefined, 1]) {
  void describe(`a native timeout with version ${version ?? 0}, on an idle event loop`, () => {
    for (const shape of ["direct", "after a step", "acted on later"] as const) {
      test(`does not win against an outcome that is withheld for a slower branch: ${shape}`, async (t) => {
        const f = new Fixture(t, [node()]);
        const seen = await replayed(f, version, payBesideSlowBranch(shape));
        // A strict job keeps the order, and so has to wait for an attempt in which the branch is faster.
        assert.deepEqual([seen, f.warnings.includes("job attempt failed")], [["card", "card"], version === 1]);
      });
    }
  });
}

// It stands alone, because it would stall concurrent tests too.
test("an outcome that was due before a timeout wins, even if the event loop has stalled past both", async (t) => {
  const pay = payBesideSlowBranch("direct");
  let stallMs = 0;
  const seen = await replayed(new Fixture(t, [node()]), undefined, async (run) => {
    const startedAt = performance.now();
    const paid = pay(run);
    if (stallMs) queueMicrotask(() => block(stallMs));
    await paid;
    stallMs ||= performance.now() - startedAt + 250;
    return paid;
  });
  assert.deepEqual(seen, ["card", "card"]);
});
