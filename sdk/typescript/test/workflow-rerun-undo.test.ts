// Finishing a failed undo with a rerun, on a real node. Spec 17.5.
import assert from "node:assert/strict";
import { test } from "node:test";
import type { WorkflowRun } from "holdfast-sdk";
import { dayMs, Harness } from "./workflow-helpers.js";

type Cleanup = (run: WorkflowRun) => Promise<unknown>;

const h = new Harness();
const { app, service } = h;
const ends = { failure: "failed: declined", cancellation: "cancelled: cancelled", timeout: "failed: workflow_timeout" };
type Cause = keyof typeof ends;

/** Runs a step whose timeout expires only while the step is stalled. */
function impatient(run: WorkflowRun, name: string): Promise<string> {
  return run.timeout(`${name} limit`, service.stalled.includes(name) ? 10 : dayMs, () => service.step(run, name));
}

function refundAfter(undo: (run: WorkflowRun) => PromiseLike<unknown>): Cleanup {
  return async (run) => {
    await Promise.allSettled([undo(run)]);
    await service.step(run, "refund");
  };
}

const caughtUndo = refundAfter((run) => service.step(run, "undo"));

async function endOf(id: string): Promise<string> {
  const { state, error } = await app.wait(id);
  return `${state}: ${error?.code ?? ""}`;
}

/** Returns a finished job that has paid, could not ship, and has cleaned up during an outage of some steps. */
async function failed(cause: Cause, down: string[], cleanUp: Cleanup): Promise<string> {
  service.down = [...down, "ship"];
  if (cause !== "failure") service.stalled.push("ship");
  const id = await h.start(async (run) => {
    await service.step(run, "pay");
    try {
      await (cause === "timeout" ? impatient(run, "ship") : service.step(run, "ship"));
    } catch (error) {
      await run.cleanup(() => cleanUp(run));
      throw error;
    }
  });
  if (cause === "cancellation") {
    await service.began("ship");
    await app.cancel(id);
  }
  await app.wait(id);
  service.repair();
  return id;
}

for (const cause of Object.keys(ends) as Cause[]) {
  /** Asserts that a rerun runs only some steps, with their old keys, and that the job ends with its cause. */
  const finishes = async (id: string, names: string[], effects = names): Promise<void> => {
    service.effects = [];
    await app.continueJob(id, { rerun: names });
    assert.deepEqual([await endOf(id), service.effects.toSorted(), service.withNewKeys], [ends[cause], effects, []]);
  };

  test(`after a ${cause}, a caught undo runs alone`, async () => {
    const id = await failed(cause, ["undo"], caughtUndo);
    assert.equal(await endOf(id), ends[cause]);
    await assert.rejects(app.continueJob(id), /first finish it: .* --rerun undo`/);
    await finishes(id, ["undo"]);
  });

  test(`after a ${cause}, an undo whose error has escaped lets the cleanup finish`, async () => {
    const id = await failed(cause, ["undo"], async (run) => {
      for (const name of ["refund", "undo", "apologize"]) await service.step(run, name);
    });
    await finishes(id, ["undo"], ["apologize", "undo"]);
  });

  test(`after a ${cause}, an undo that is a child resumes`, async () => {
    const child = h.running(async (run) => {
      await service.step(run, "look up");
      await service.step(run, "undo");
    });
    const cleanUp = refundAfter((run) => run.spawn("hotel", "workflow", null, child));
    await finishes(await failed(cause, ["undo"], cleanUp), ["hotel"], ["undo"]);
  });

  test(`after a ${cause}, an undo that has timed out runs alone`, async () => {
    service.stalled = ["undo"];
    const cleanUp = refundAfter((run) => impatient(run, "undo"));
    await finishes(await failed(cause, [], cleanUp), ["undo"]);
  });

  const undos = ["undo a", "undo b"];
  for (const rounds of [[["undo a"], ["undo b"]], [["undo b"], ["undo a"]], [undos]]) {
    test(`after a ${cause}, parallel undos are finished: ${rounds.join(" then ")}`, async () => {
      const id = await failed(cause, undos, (run) =>
        Promise.allSettled(["undo a", "refund", "undo b"].map((name) => service.step(run, name))),
      );
      for (const names of rounds) await finishes(id, names);
    });
  }

  test(`after a ${cause}, an undo that fails again can still be finished`, async () => {
    const id = await failed(cause, ["undo"], caughtUndo);
    service.down = ["undo"];
    await finishes(id, ["undo"]);
    service.repair();
    await finishes(id, ["undo"]);
  });
}
