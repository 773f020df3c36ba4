// Lets a test act while a job is suspended.
import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import type { Holdfast } from "holdfast-sdk";

/** Resolves once the job waits without a worker, so that it will be replayed. */
export async function suspended(app: Holdfast, id: string): Promise<void> {
  for (;;) {
    const job = await app.get(id);
    assert.equal(job.state, "running");
    if (job.view?.phase === "waiting") return;
    await setTimeout(20);
  }
}
