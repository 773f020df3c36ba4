import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import type { Ending, WorkerOptions } from "holdfast-sdk";
import { call, deferred, eventually, finishElsewhere, Fixture, sharedNode, warningsOf } from "./helpers.js";

const node = sharedNode();
const shortGrace = { HOLDFAST_TEST_GRACE_MS: "20" };

async function hungOf(worker: string): Promise<number> {
  const { workers } = JSON.parse(await call(node(), "ListWorkers", {})) as { workers: object[] };
  const entry = workers.map((each) => JSON.stringify(each)).find((text) => text.includes(worker));
  return Number(/"hung":(\d+)/.exec(entry ?? "")?.[1] ?? 0);
}

/** Starts a worker, by default with one slot, whose jobs with the input `true` hang until the test lets them return. */
function hanging(t: TestContext, options: WorkerOptions, url = node()) {
  const endings: string[] = [];
  const observe = () => ({ end: ({ outcome }: Ending) => endings.push(outcome) });
  const f = new Fixture(t, [url], [{ attempt: observe, step: observe }]);
  const stuck: (() => void)[] = [];
  const job = f.app.job(f.kind, async (run, hangs: boolean) => {
    if (hangs) await run.step("call", () => new Promise<void>((resolve) => stuck.push(resolve)));
  });
  t.after(() => stuck.forEach((resolve) => resolve()));
  f.work({ id: f.kind, concurrency: 1, ...options }, shortGrace);
  const reports = () => f.warnings.filter((warning) => warning.startsWith("handler is hung")).length;
  const hang = async () => {
    const count = stuck.length + 1;
    const { id } = await job.submit(true);
    await eventually(() => stuck.length === count);
    await finishElsewhere(node(), id);
    await eventually(() => reports() === count);
  };
  return { f, job, stuck, hang, endings };
}

void describe("a hung handler", { concurrency: true }, () => {
  test("gives up its slot, and is counted until it returns", async (t) => {
    const { f, job, stuck, hang, endings } = hanging(t, { maxHung: 1 });
    await hang();
    assert.deepEqual(endings, ["lost", "lost"]);
    await job.result((await job.submit(false)).id);
    await eventually(async () => (await hungOf(f.kind)) === 1);
    stuck[0]?.();
    await eventually(async () => (await hungOf(f.kind)) === 0);
  });

  const limits: [WorkerOptions, number][] = [
    [{ concurrency: 1 }, 1],
    [{ concurrency: 1, maxHung: 0 }, 1],
    [{ concurrency: 1, maxHung: 1 }, 2],
    [{ concurrency: 2 }, 4],
  ];
  for (const [options, handlers] of limits) {
    test(`keeps its slot as number ${handlers} with ${JSON.stringify(options)}, until one returns`, async (t) => {
      const { f, job, stuck, hang } = hanging(t, options);
      for (let i = 0; i < handlers; i++) await hang();
      const { id } = await job.submit(false);
      await eventually(async () => (await hungOf(f.kind)) === handlers);
      assert.ok(f.warnings.includes("hung handlers hold every slot; restart the worker"));
      assert.equal((await f.app.get(id)).attempts, 0);
      stuck[0]?.();
      await job.result(id);
    });
  }

  test("is not reported for a cleanup step that a cancellation finds running", async (t) => {
    const f = new Fixture(t, [node()]);
    const job = f.app.job(f.kind, (run) => {
      const reported = () => eventually(() => f.warnings.some((warning) => warning.includes('"stubborn"')));
      const cleanup = run.cleanup(() => run.step("release", reported));
      return Promise.all([cleanup, run.step("stubborn", () => f.app.cancel(run.id).then(reported))]);
    });
    f.work({}, shortGrace);
    const { id } = await f.app.wait((await job.submit(null)).id);
    assert.doesNotMatch((await warningsOf(node(), id)).join(), /release/);
  });

  for (const after of ["its timeout", "the cancellation"]) {
    test(`that has its lease gets a warning after ${after}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const [started, stuck] = [deferred(), deferred()];
      const timeoutMs = after === "its timeout" ? 1 : undefined;
      const job = f.app.job(f.kind, (run) => run.step("call", () => (started.resolve(), stuck.promise), { timeoutMs }));
      t.after(() => stuck.resolve());
      f.work({}, shortGrace);
      const { id } = await job.submit(null);
      await started.promise;
      if (!timeoutMs) await f.app.cancel(id);
      await eventually(async () => (await warningsOf(node(), id)).length > 0);
      const expected = new RegExp(
        `^step_hung: step "call" is still running .* after ${after}: .*attempt_timeout[^,]*$`,
      );
      assert.match((await warningsOf(node(), id)).join(), expected);
    });
  }
});
