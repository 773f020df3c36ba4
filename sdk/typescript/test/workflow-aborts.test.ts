import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import type { WorkflowRun } from "holdfast-sdk";
import { collected, Fixture, sharedNode } from "./helpers.js";

const node = sharedNode();

async function complete(t: TestContext, workflow: (run: WorkflowRun) => Promise<unknown>) {
  const f = new Fixture(t, [node()]);
  const job = f.app.workflow(f.kind, { attempts: 2, backoff: { firstMs: 1 } }, workflow);
  f.work();
  return { result: await job.result((await job.submit(null)).id), warnings: f.warnings };
}

test("the listeners of run.signal hear of a timeout, but not of a success", async (t) => {
  const undone: string[] = [];
  await complete(t, async (run) => {
    const undoOnAbort = (name: string) =>
      run.signal.addEventListener("abort", () => void run.cleanup(() => run.step(name, () => undone.push(name))));
    undoOnAbort("workflow");
    await run.timeout("long", 60_000, () => undoOnAbort("in time"));
    const late = run.timeout("short", 1, () => {
      undoOnAbort("late");
      return run.waitFor("never");
    });
    await late.catch(String);
  });
  assert.deepEqual(undone, ["late"]);
});

test("a loop that keeps catching its abort gets a warning, and loses no cleanup", async (t) => {
  let undos = 0;
  const { warnings } = await complete(t, (run) => {
    const undo = (i: number) => run.cleanup(() => run.step(`undo ${i}`, () => ++undos));
    const loop = async () => {
      for (let i = 0; i < 120; i++) await run.waitFor(`try ${i}`).catch(() => undo(i));
    };
    return run.timeout("short", 1, loop).catch(String);
  });
  assert.equal(undos, 120);
  assert.match(warnings.join(), /keeps making calls.*throwIfAborted/);
});

test("a timeout releases its caller from a loop that would spin", async (t) => {
  const { result } = await complete(t, (run) => {
    const never = run.waitFor("never");
    const loop = async () => {
      for (;;) await never.catch(() => undefined);
    };
    return run.timeout("short", 1, loop).catch(String);
  });
  assert.match(String(result), /TimeoutError/);
});

test("a bug in one item of a cleanup does not stop the others", async (t) => {
  const undone: string[] = [];
  await complete(t, (run) => {
    const undo = (name: string) => (name === "a" ? assert.fail("a bug") : run.step("undo", () => undone.push(name)));
    return run.cleanup(() => run.map("undos", "ab", undo, { limit: 1 })).catch(String);
  });
  assert.deepEqual(undone, ["b"]);
});

test("a sleep that has lost a race no longer wakes the workflow", async (t) => {
  const { result } = await complete(t, async (run) => {
    await Promise.race([run.sleep("lost", 1000), run.step("won", () => 1)]);
    await run.sleep("later", 2500);
    return run.attempt;
  });
  assert.ok(Number(result) <= 2);
});

test("a finished step does not retain what its function has captured", async (t) => {
  let captured: WeakRef<object> | undefined;
  await complete(t, async (run) => {
    const save = (page: object) => {
      captured = new WeakRef(page);
      return run.step("save", () => Object.keys(page));
    };
    await save({});
    await run.step("between", () => null);
    await run.step("collect", () => collected(captured));
  });
});

test("a deploy fixes a bug in an item of a map", async (t) => {
  const effects: string[] = [];
  await complete(t, (run) => {
    const copy = async (name: string) => {
      await run.step("get", () => effects.push(`get ${name}`));
      if (name === "a" && run.attempt === 1) throw new TypeError("a bug");
      await run.step("put", () => effects.push(`put ${name}`));
    };
    return run.map("files", "ab", copy, { limit: 1 });
  });
  assert.deepEqual(effects, ["get a", "put a", "get b", "put b"]);
});

test("an abort that escapes is not retried", async (t) => {
  let runs = 0;
  const completing = complete(t, (run) => {
    runs = run.attempt;
    return run.step("stopped", () => null, { signal: AbortSignal.abort() });
  });
  await assert.rejects(completing, /aborted/);
  assert.equal(runs, 1);
});

test("the error of a timeout has its scope and line", async (t) => {
  const { result } = await complete(t, async (run) => {
    const waiting = run.scope("item", () => run.timeout("reply", 1, () => run.waitFor("never")));
    return waiting.catch((error: unknown) => (error as Error).stack);
  });
  assert.match(String(result), /the timeout "reply" in "item".*workflow-aborts/s);
});
