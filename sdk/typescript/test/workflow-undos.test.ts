// An undo waits for the function of a step that was given up. Spec 17.6.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "holdfast-sdk";
import { play, type Scenario, type Trial } from "./workflow-simulation/trial.js";
import type { Calls } from "./workflow-simulation/world.js";

type Undo = (run: WorkflowRun, calls: Calls) => unknown;

const chatModule = new URL("../../dist/agents/chat-turn.js", import.meta.url).href;
const { ChatTurn } = (await import(chatModule)) as typeof import("../src/agents/chat-turn.js");

const nothing = () => undefined;
const step = (run: WorkflowRun) => run.step("undo", nothing);
const child = (run: WorkflowRun) => run.allSettled([run.spawn("undo", "refund")]);

function inCleanup(undo: Undo): Undo {
  return (run, calls) => run.cleanup(() => undo(run, calls));
}

/** Returns when the journal gets the call "undo", or the job ends without one. */
async function secondsUntil(undo: Undo, { chargeMs = 100_000, canceled = true, limits = {} } = {}): Promise<number> {
  let seconds = 0;
  let charge: () => Promise<void>;
  const workflow: Scenario["workflow"] = async (calls) => {
    const { run } = calls;
    await run.timeout("limit", canceled ? 1000 : 100, () => run.step("charge", charge)).catch(() => undo(run, calls));
  };
  const drive = async (trial: Trial) => {
    const { node, clock } = trial;
    charge = () => {
      if (canceled) trial.cancel();
      return clock.sleep(chargeMs);
    };
    const claim = node.claim.bind(node);
    node.claim = () => ({ ...claim(), ...limits });
    const job = trial.runJob();
    await clock.sleep(900);
    while (node.state === "running" && node.journal.entries.every(({ path }) => path !== "undo")) {
      await clock.sleep(1000);
      seconds++;
    }
    await job;
  };
  await play({ workflow, drive, behave: () => Promise.resolve() }, 0);
  return seconds;
}

const undos: Record<string, Undo> = {
  "a step": step,
  "a child": child,
  "a child that is not awaited": (run) => void run.spawn("undo", "refund", null, { detached: true }),
  "a question": (_, calls) => calls.ask("undo", 60_000),
  "a step after a sleep": (run) => run.sleep("settle", 12_000).then(() => step(run)),
};

for (const [name, undo] of Object.entries(undos)) {
  test(`in a cleanup, ${name} waits for the function`, async () => {
    for (const canceled of [true, false])
      assert.equal(await secondsUntil(inCleanup(undo), { chargeMs: 20_000, canceled }), 20);
  });
}

test("the wait leaves time for the undo", async () => {
  assert.equal(await secondsUntil(inCleanup(step)), 60);
  for (const limit of ["cleanup_ms", "timeout_ms", "time_left_ms"])
    assert.equal(await secondsUntil(inCleanup(step), { limits: { [limit]: 30_000 } }), 15, limit);
  assert.equal(await secondsUntil(inCleanup((run) => run.timeout("short", 30_000, () => step(run)))), 15);
  assert.equal(await secondsUntil(inCleanup((run) => Promise.race([step(run), run.sleep("race", 30_000)]))), 15);
  assert.equal(await secondsUntil(inCleanup(child), { limits: { cleanup_ms: 14_000 } }), 10);
  assert.equal(await secondsUntil(inCleanup(child), { limits: { cleanup_ms: 4000 } }), 2);
});

test("a child that waits leaves time for other branches", async () => {
  const both: Undo = (run) =>
    Promise.all([run.cleanup(() => child(run)), run.timeout("short", 30_000, () => run.step("other", nothing))]);
  assert.equal(await secondsUntil(both, { canceled: false }), 15);
});

test("other work waits only until the function hangs", async () => {
  assert.equal(await secondsUntil(inCleanup(nothing)), 10);
  assert.equal(await secondsUntil(step, { canceled: false }), 10);
  assert.equal(await secondsUntil(child, { canceled: false }), 0);
  assert.equal(await secondsUntil((run) => new ChatTurn(run, { save: nothing }).save()), 10);
});

for (const [name, call] of Object.entries({ step, child, question: undos["a question"] as Undo })) {
  test(`a repair that only finishes an undo starts no ${name} outside a cleanup`, async () => {
    const workflow: Scenario["workflow"] = async (calls) => {
      await calls.run.cleanup(() => calls.run.step("refund", () => null));
      await call(calls.run, calls);
    };
    let entries: readonly { path: string }[] = [];
    const drive = async (trial: Trial) => {
      const { node } = trial;
      const claim = node.claim.bind(node);
      node.claim = () => {
        const job = claim();
        return { ...job, workflow: job.workflow && { ...job.workflow, undo_only: true } };
      };
      ({ entries } = node.journal);
      await trial.runJob();
    };
    const message = /invalid_step.*only finishes an undo.*before "undo"/;
    await assert.rejects(play({ workflow, drive, behave: () => Promise.resolve() }, 0), message);
    assert.deepEqual(
      entries.flatMap(({ path }) => path || []),
      ["refund"],
    );
  });
}
