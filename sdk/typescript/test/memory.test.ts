import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test } from "node:test";
import type { Run } from "holdfast-sdk";
import { collected, Fixture, sharedNode } from "./helpers.js";

const node = sharedNode();

void describe("a handler that has failed is garbage", () => {
  const failures: Record<string, (run: Run) => Promise<unknown>> = {
    "by itself": () => Promise.reject(new Error("no")),
    "in a step": (run) => run.step("s", () => Promise.reject(new Error("no")), { timeoutMs: 3_600_000 }),
    "with a permit": (run) => run.step("s", () => Promise.reject(new Error("no")), { once: true }),
    "beside a wait": (run) => Promise.all([run.waitFor("never"), run.step("s", () => Promise.reject(new Error("no")))]),
    "after a timeout": (run) =>
      run.step("s", ({ signal }) => once(signal, "abort").then(() => signal.throwIfAborted()), { timeoutMs: 1 }),
    "for a mistake": (run) => run.step("s", () => NaN),
  };
  for (const version of [undefined, 1]) {
    test(`even if it has started a connection pool, with version ${version ?? 0}`, async (t) => {
      for (const [how, fail] of Object.entries(failures)) {
        const f = new Fixture(t, [node()]);
        const pools: NodeJS.Timeout[] = [];
        t.after(() => pools.forEach(clearInterval));
        let failed: WeakRef<object> | undefined;
        const job = f.app.job(f.kind, { version, attempts: 1 }, async (run) => {
          failed = new WeakRef(run);
          // A timer or socket retains the async context in which it was created.
          await run.step("connect", () => void pools.push(setInterval(Date.now, 3_600_000)), { timeoutMs: 3_600_000 });
          await fail(run);
        });
        f.work();
        await f.app.wait((await job.submit(null)).id);
        await collected(failed).catch(() => assert.fail(how));
      }
    });
  }
});
