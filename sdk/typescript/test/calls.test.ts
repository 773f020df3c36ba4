// Unusual but valid arguments of steps and groups.
import assert from "node:assert/strict";
import { test } from "node:test";
import { Fixture, sharedNode } from "./helpers.js";

const node = sharedNode();
const limit = { timeout: 20_000 };

test("Step_ReturnedFutureIsAwaitedInside", limit, async (t) => {
  const f = new Fixture(t, [node()]);
  const child = f.app.job(`${f.kind}-child`, () => 1);
  const job = f.app.job(f.kind, { version: 1 }, async (run) => {
    const first = await run.step("outer", () => run.spawn("first", child, null));
    return first + (await run.spawn("second", child, null));
  });
  // With one slot, each child needs a suspension, and the second one a replay of the finished step.
  f.work({ concurrency: 1 });
  const { id } = await job.submit(null);
  assert.deepEqual([await job.result(id, { signal: t.signal }), f.warnings], [2, []]);
});
