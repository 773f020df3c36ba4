import assert from "node:assert/strict";
import { test } from "node:test";
import { Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();

test("view: names the holder and the open waits", async (t) => {
  const f = new Fixture(t, [node()]);
  let holder: string | undefined;
  const job = f.app.job(f.kind, async (run) => {
    holder = (await f.app.get(run.id)).view?.holder;
    await run.waitFor("paid", { timeoutMs: 3_600_000 });
  });
  const { id } = await job.submit(null);
  assert.deepEqual((await f.app.get(id)).view, { phase: "queued", holder: undefined, waits: [] });
  f.work();
  await suspended(node(), id);
  const { view } = await f.app.get(id);
  assert.ok(holder);
  assert.equal(view?.phase, "waiting");
  assert.deepEqual(view.waits[0], { type: "signal", name: "paid", count: 0, until: undefined });
  assert.ok(view.waits[1]?.until instanceof Date);
});
