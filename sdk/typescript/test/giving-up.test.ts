import assert from "node:assert/strict";
import { Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import type { StepError } from "holdfast-sdk";
import { deferred, eventually, Fixture, replayed, sharedNode, warningsOf } from "./helpers.js";

const node = sharedNode();
const dayMs = 86_400_000;
const codeOf = (error: unknown) => (error as StepError).code;

void describe("a step's own signal", { concurrency: true }, () => {
  const moments = {
    "before the call": 0,
    "while the function runs": 1,
    "during a backoff": 1,
  };
  for (const [moment, wantedRuns] of Object.entries(moments)) {
    test(`ends the step for good if it is aborted ${moment}`, async (t) => {
      let runs = 0;
      const f = new Fixture(t, [node()]);
      const seen = await replayed(f, 1, async (run) => {
        const stop = new AbortController();
        // The replay has to give the step up although nothing aborts its signal.
        if (moment === "before the call" && run.attempt === 1) stop.abort();
        const model = ({ signal }: { signal: AbortSignal }) => {
          runs++;
          if (moment === "during a backoff") throw new Error("busy");
          stop.abort();
          return sleep(dayMs, undefined, { signal });
        };
        const watch = async () => {
          if (moment !== "during a backoff") return;
          await eventually(() => f.warnings.includes("step failed; will retry"));
          stop.abort();
        };
        const options = { signal: stop.signal, backoff: { firstMs: dayMs, longestMs: dayMs } };
        const [code] = await Promise.all([run.step("model", model, options).catch(codeOf), run.step("watch", watch)]);
        return [code, await run.step("save", () => "saved")];
      });
      assert.deepEqual(seen, Array(2).fill(["interrupted", "saved"]));
      assert.equal(runs, wantedRuns);
    });
  }

  test("fails the job without a retry if the handler does not catch the error", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => run.step("model", () => "unwanted", { signal: AbortSignal.abort() }));
    f.work();
    const { state, error, attempts } = await f.app.wait((await job.submit(null)).id);
    assert.deepEqual([state, error?.code, attempts], ["failed", "interrupted", 1]);
  });

  test("gets a function that ignores it a warning", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => {
      const stop = new AbortController();
      const model = () => {
        stop.abort();
        return eventually(() => f.warnings.some((warning) => warning.includes("after its abort")));
      };
      return run.step("model", model, { signal: stop.signal });
    });
    f.work({}, { HOLDFAST_TEST_GRACE_MS: "20" });
    const { id } = await job.submit(null);
    await job.result(id);
    assert.match((await warningsOf(node(), id)).join(), /^step_hung: step "model"/);
  });

  test("leaves the step the result that its function returns all the same", async (t) => {
    const seen = await replayed(new Fixture(t, [node()]), 1, (run) => {
      const stop = new AbortController();
      const model = () => {
        stop.abort();
        return "partial";
      };
      return run.step("model", model, { signal: stop.signal });
    });
    assert.deepEqual(seen, ["partial", "partial"]);
  });
});

test("a chain of ticks ends before the next outcome is delivered", async (t) => {
  const seen = await replayed(new Fixture(t, [node()]), 1, async (run) => {
    const items: string[] = [];
    await Promise.all([
      run.step("a", () => "apple").then(async (body) => items.push(await text(Readable.from([body])))),
      run.step("b", () => eventually(() => items.length > 0)).then(() => items.push("pear")),
    ]);
    return items;
  });
  assert.deepEqual(seen, Array(2).fill(["apple", "pear"]));
});

for (const inCleanup of [false, true]) {
  test(`a canceled handler's step ${inCleanup ? "in a cleanup runs" : "outside a cleanup gets a warning"}`, async (t) => {
    const f = new Fixture(t, [node()]);
    const began = deferred();
    let cleanedUp = false;
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const teardown = () => run.step("teardown", () => (cleanedUp = true));
      try {
        await run.step("provision", ({ signal }) => {
          began.resolve();
          return sleep(dayMs, undefined, { signal });
        });
      } finally {
        await (inCleanup ? run.cleanup(teardown) : teardown());
      }
    });
    f.work();
    const { id } = await job.submit(null);
    await began.promise;
    await f.app.cancel(id);
    assert.equal((await f.app.wait(id)).state, "cancelled");
    const dropped = (await warningsOf(node(), id)).map((warning) => warning.split(" did not start")[0]);
    assert.deepEqual(dropped, inCleanup ? [] : ['step_dropped: step "teardown"']);
    assert.equal(cleanedUp, inCleanup);
  });
}

test("a step that keeps its job running after the handler has returned gets a warning", async (t) => {
  const f = new Fixture(t, [node()]);
  const [began, fetched] = [deferred(), deferred()];
  const job = f.app.job(f.kind, async (run) => {
    void run.step("fetch", () => {
      began.resolve();
      return fetched.promise;
    });
    await began.promise;
  });
  f.work({}, { HOLDFAST_TEST_GRACE_MS: "20" });
  const { id } = await job.submit(null);
  await eventually(async () => (await warningsOf(node(), id)).length > 0);
  fetched.resolve();
  await job.result(id);
  assert.match((await warningsOf(node(), id)).join(), /^step_hung: step "fetch" .* after the handler returned/);
});
