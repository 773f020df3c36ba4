// Branches that clean up after Promise.all has rejected with the cancellation of another.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import type { Run } from "holdfast-sdk";
import { deferred, eventually, Fixture, recordOf, sharedNode } from "./helpers.js";

const node = sharedNode();

async function untilAborted({ signal }: { signal: AbortSignal }): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
  signal.throwIfAborted();
}

const shapes: Record<string, (run: Run, branch: () => Promise<unknown>) => Promise<unknown>> = {
  BesideStep: (run, branch) => Promise.all([run.step("other", untilAborted), branch()]),
  BesideNativeAbort: (run, branch) => Promise.all([untilAborted(run), branch()]),
  InsideStep: (run, branch) => run.step("outer", () => Promise.all([run.step("other", untilAborted), branch()])),
};

for (const [name, shape] of Object.entries(shapes)) {
  for (const version of [undefined, 1]) {
    test(`Cleanup_${name}, with version ${version ?? 0}`, { timeout: 20_000 }, async (t) => {
      const f = new Fixture(t, [node()]);
      const started = deferred();
      let refunds = 0;
      const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 60_000 }, (run) => {
        const charge = () =>
          run.step("charge", (step) => {
            started.resolve();
            return untilAborted(step);
          });
        const refund = async () => {
          await run.waitFor("approve");
          await run.step("refund", () => refunds++);
        };
        return shape(run, () => charge().catch(() => run.cleanup(refund)));
      });
      f.work();
      const { id } = await job.submit(null);
      await started.promise;
      await f.app.cancel(id);
      await eventually(async () => {
        const { state } = await f.app.get(id, { signal: t.signal });
        assert.deepEqual([state, f.warnings], ["running", []]);
        return (await recordOf(node(), id)).includes('"parked":{');
      });
      await f.app.signal(id, "approve");
      const { state } = await f.app.wait(id, { signal: t.signal });
      assert.deepEqual([state, refunds, f.warnings], ["cancelled", 1, []]);
    });
  }
}
