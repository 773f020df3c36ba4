// Branches that the handler awaits late or never. The test runner fails a test that has an unhandled rejection.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test, type TestContext } from "node:test";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { PermanentError, type Run } from "holdfast-sdk";
import { codeOf, deferred, eventually, finishElsewhere, Fixture, sharedNode, warningsOf } from "./helpers.js";

const node = sharedNode();
const nothing = () => null;

function decline(): never {
  throw new PermanentError("declined");
}

async function finish(t: TestContext, version: number | undefined, handler: (run: Run) => unknown) {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { version }, handler);
  f.work();
  const { id, state, result } = await f.app.wait((await job.submit(null)).id);
  return { state, result, warnings: await warningsOf(node(), id), log: f.warnings };
}

void describe("dropped steps", { concurrency: true }, () => {
  for (const version of [undefined, 1]) {
    for (const owner of ["the handler", 'step "all"']) {
      test(`a call after ${owner} has returned gets a warning, with version ${version ?? 0}`, async (t) => {
        const effects: string[] = [];
        const forget = (run: Run) => {
          void (async () => {
            await run.step("charge", () => effects.push("charge"));
            await run.step("ship", () => effects.push("ship"));
          })();
        };
        const handler = owner === "the handler" ? forget : (run: Run) => run.step("all", () => forget(run));
        const { state, warnings, log } = await finish(t, version, handler);
        assert.deepEqual([state, effects, warnings.length, log.length], ["completed", ["charge"], 1, 1]);
        assert.match(warnings.join(), new RegExp(`^step_dropped: ".*ship" did not run after ${owner} .*: await it`));
      });
    }
  }

  test("a loop of children gets only a few warnings", async (t) => {
    const { warnings } = await finish(t, 1, (run) => {
      void run.step("first", nothing).then(() => {
        for (let i = 0; i < 100; i++) run.spawn(`child ${i}`, "unhandled");
      });
    });
    assert.equal(warnings.length, 5);
  });

  test("a step that is not retried gets a warning", async (t) => {
    const { warnings } = await finish(t, 1, (run) => void run.step("mail", () => Promise.reject(new Error("down"))));
    assert.match(warnings.join(), /^step_dropped: "mail" failed after the handler had returned/);
  });

  test("a branch that has failed and is never awaited gets a warning", async (t) => {
    const { state, warnings } = await finish(t, 1, async (run) => {
      const failed = deferred();
      void run.step("mail", decline).finally(failed.resolve);
      await failed.promise;
    });
    assert.equal(state, "completed");
    assert.match(warnings.join(), /^step_dropped: "mail" failed in a branch/);
  });

  test("a call after the job has finished is logged", async (t) => {
    const finished = deferred();
    const { log } = await finish(t, 1, (run) => void finished.promise.then(() => run.step("late", nothing)));
    finished.resolve();
    await eventually(() => log.length > 0);
    assert.match(log.join(), /"late" did not run/);
  });

  test("the branches of a handler that has failed, and a wait that has lost a race, get none", async (t) => {
    const failed = await finish(t, 1, (run) => {
      void run.step("a", nothing).then(() => run.step("b", nothing));
      decline();
    });
    const raced = await finish(t, 1, (run) => Promise.race([run.step("a", nothing), run.sleep("deadline", 3_600_000)]));
    assert.deepEqual([failed.warnings, raced.warnings, raced.log], [[], [], []]);
  });
});

void describe("a branch that is awaited later", { concurrency: true }, () => {
  for (const version of [undefined, 1]) {
    test(`gets the failure of its step or child, with version ${version ?? 0}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const child = f.app.job(`${f.kind}-child`, decline);
      const job = f.app.job(f.kind, { version }, async (run) => {
        let ended = 0;
        const branch = async (start: PromiseLike<unknown>) => {
          try {
            await start;
          } catch (cause) {
            await nextTurn();
            throw new Error("wrapped", { cause });
          } finally {
            ended++;
          }
        };
        const branches = [run.step("step", decline), run.all([run.spawn("child", child, null)])].map(branch);
        await run.step("other", () => eventually(() => ended === 2));
        return Promise.all(branches.map((each) => each.catch((error: unknown) => codeOf((error as Error).cause))));
      });
      f.work();
      const { id } = await job.submit(null);
      assert.deepEqual([await job.result(id), await warningsOf(node(), id)], [["declined", "declined"], []]);
    });
  }

  for (const end of ["a cancellation", "a lost lease", "a timeout"]) {
    test(`does not end the process after ${end}`, async (t) => {
      const f = new Fixture(t, [node()]);
      const [started, returned] = [deferred(), deferred()];
      const job = f.app.job(f.kind, async (run) => {
        const approval = run.waitFor("approve").then(nothing);
        const prepare = async ({ signal }: { signal: AbortSignal }) => {
          const background = sleep(3_600_000, null, { signal });
          started.resolve();
          await once(signal, "abort");
          await nextTurn();
          returned.resolve();
          await background;
        };
        await run.step("prepare", prepare, { attempts: 1, timeoutMs: end === "a timeout" ? 1 : undefined });
        await approval;
      });
      f.work();
      const { id } = await job.submit(null);
      await started.promise;
      if (end === "a cancellation") await f.app.cancel(id);
      if (end === "a lost lease") await finishElsewhere(node(), id);
      await Promise.all([returned.promise, f.app.wait(id)]);
    });
  }
});
