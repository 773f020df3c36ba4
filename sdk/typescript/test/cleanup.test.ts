// Branches that clean up after Promise.all has rejected with the cancellation of another.
import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { PermanentError, type Run } from "holdfast-sdk";
import { deferred, eventually, Fixture, recordOf, sharedNode, warningsOf } from "./helpers.js";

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
    test(`Cleanup_${name}, with version ${version ?? 0}`, { timeout: 60_000 }, async (t) => {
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

for (const [version, limit] of [
  [undefined, 2],
  [1, 1],
] as const) {
  test(`Cleanup_MapItemInFlight, with version ${version ?? 0}`, { timeout: 60_000 }, async (t) => {
    const f = new Fixture(t, [node()]);
    const started: number[] = [];
    const undone: number[] = [];
    const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 60_000 }, (run) => {
      const book = async (item: number) => {
        try {
          await run.step("book", async (step) => {
            if (item === 0) return;
            started.push(item);
            await untilAborted(step);
          });
        } catch (error) {
          await run.cleanup(() => run.step("undo", () => undone.push(item)));
          throw error;
        }
      };
      return run.map("items", [0, 1, 2, 3, 4], book, { limit });
    });
    const stop = f.work();
    const { id } = await job.submit(null);
    await eventually(() => started.length === limit);
    await stop();
    await f.app.cancel(id);
    f.work();
    const { state } = await f.app.wait(id, { signal: t.signal });
    assert.deepEqual([state, undone.sort()], ["cancelled", started.sort()]);
  });
}

for (const [fault, warning] of [
  ["early", /^$/],
  ["late", /^cleanup_failed: .*no tenant$/],
  ["name", /^cleanup_failed: .*invalid_step/],
] as const) {
  for (const version of [undefined, 1]) {
    test(`Cleanup_SurvivesOrShowsAnError: ${fault}, with version ${version ?? 0}`, { timeout: 60_000 }, async (t) => {
      const f = new Fixture(t, [node()]);
      const effects: string[] = [];
      let outages = 0;
      const job = f.app.job(f.kind, { version, cleanupTimeoutMs: 60_000 }, async (run) => {
        if (fault === "early" && outages-- > 0) throw new Error("no tenant");
        await run.step("reserve", () => effects.push("reserve"));
        try {
          await run.waitFor("paid");
        } finally {
          if (run.cancelReason !== undefined)
            await run.cleanup(async () => {
              if (fault === "late") throw new Error("no tenant");
              if (fault === "name") await run.waitFor("paid");
              await run.step("release", () => effects.push("release"));
            });
        }
      });
      f.work();
      const { id } = await job.submit(null);
      await eventually(async () => (await recordOf(node(), id)).includes('"parked":{'));
      outages = 1;
      await f.app.cancel(id);
      const { state } = await f.app.wait(id, { signal: t.signal });
      assert.deepEqual([state, effects], ["cancelled", fault === "early" ? ["reserve", "release"] : ["reserve"]]);
      assert.match((await warningsOf(node(), id)).join(), warning);
    });
  }
}

test("a cleanup after the job's own error prevents a continue", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run) => {
    await run.step("pay", () => true);
    await run.step("stock", () => false);
    await run.cleanup(() => run.step("refund", () => true));
    throw new PermanentError("sold_out");
  });
  f.work();
  const { id } = await job.submit(null);
  await f.app.wait(id, { signal: t.signal });
  await assert.rejects(f.app.continueJob(id), /has called "refund"/);
  await assert.rejects(f.app.continueJob(id, { fromStep: "stock" }), /has called "refund"/);
});
