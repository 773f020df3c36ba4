// Attempts that stay in the worker for a native branch that never makes a late call.
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { type Run, Snooze } from "holdfast-sdk";
import { deferred, Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();

/** Submits a job whose handler is first called in the first attempt that stays. */
async function submit(f: Fixture, version: number | undefined, handler: (run: Run) => Promise<unknown>) {
  const job = f.app.job(f.kind, { version }, (run) => {
    if (run.attempt < 16) throw new Snooze(1);
    return handler(run);
  });
  const { id } = await job.submit(null);
  return { id, result: () => job.result(id) };
}

void describe("a stay", { concurrency: true, timeout: 60_000 }, () => {
  for (const version of [undefined, 1]) {
    test(`Stay_BranchSetsVariable, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const { result } = await submit(f, version, async (run) => {
        const branch = { done: false };
        const timer = setTimeout(() => (branch.done = true), 900);
        try {
          for (let i = 0; !branch.done && run.attempt <= 32; i++) await run.sleep(`poll ${i}`, 400);
        } finally {
          clearTimeout(timer);
        }
        return branch.done;
      });
      f.work();
      assert.equal(await result(), true);
    });
  }

  test("Stay_InvisibleBranch", async (t) => {
    const f = new Fixture(t, [node()]);
    const { result } = await submit(f, 1, async (run) => {
      await Promise.race([run.waitFor("never"), sleep(300, null, { ref: false })]);
      return run.attempt;
    });
    f.work();
    assert.equal(await result(), 16);
  });

  test("Stay_EndsAtShutdown", async (t) => {
    const f = new Fixture(t, [node()]);
    const started = deferred();
    const { id } = await submit(f, 1, async (run) => {
      const timer = setTimeout(() => null, 4000);
      started.resolve();
      await run.waitFor("never").finally(() => clearTimeout(timer));
    });
    const stop = f.work({ drainTimeoutMs: 3900 });
    await started.promise;
    await stop();
    await suspended(node(), id);
  });
});
