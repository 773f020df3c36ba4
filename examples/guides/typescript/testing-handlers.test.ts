import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { runWithKills, startCluster } from "holdfast-sdk/testing";

const app = new Holdfast();

// region handler
const payments = new Map<string, number>(); // a fake bank, which deduplicates by key

const order = app.job("order", { version: 1 }, async (run, cents: number) => {
  await run.step("pay", ({ idempotencyKey }) => {
    payments.set(idempotencyKey, cents);
  });
  return "paid";
});
// endregion

// region test
test("an order is paid", async (t) => {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  cluster.work(app);

  const job = await order.submit(250);
  assert.equal(await order.result(job.id), "paid");
});
// endregion

const trial = app.workflow("trial", async (run) => {
  await run.sleep("trial", 3 * 24 * 3_600_000);
  return "expired";
});

test("a trial lasts three days", async (t) => {
  const cluster = await startCluster({ timeSkipping: true });
  t.after(() => cluster.stop());
  cluster.work(app);

  const job = await trial.submit("c-1");
  await cluster.advance({ days: 2 });
  assert.equal((await app.get(job.id)).state, "running");
  assert.equal(await trial.result(job.id), "expired"); // skips the third day
});

const refund = app.workflow("refund", async (run) => {
  return await run.ask("approve", { schema: Boolean, withinMs: 3 * 24 * 3_600_000 });
});

test("a refund is approved", async (t) => {
  const cluster = await startCluster({ timeSkipping: true });
  t.after(() => cluster.stop());
  cluster.work(app);

  const job = await refund.submit(250);
  await cluster.advance({ days: 2 });
  for await (const question of app.questions({ kind: "refund" })) {
    await app.answer(question, true);
  }
  assert.equal(await refund.result(job.id), true);
});

test("an order is paid once", async () => {
  await runWithKills(app, async () => {
    payments.clear();
    const job = await order.submit(250);
    await order.result(job.id);
    assert.equal(payments.size, 1);
  });
});
