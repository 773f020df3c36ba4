import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast, StepError } from "holdfast-sdk";
import { runWithKills } from "holdfast-sdk/testing";

const newApp = () => new Holdfast({ logger: { warn: () => undefined } });

test("a correct handler survives a kill at every write", async () => {
  const app = newApp();
  const payments = new Set<string>();
  const failures: number[] = [];
  const parcel = app.job("parcel", { version: 1 }, (_run, item: string) => `${item} sent`);
  const order = app.job("order", { version: 1 }, async (run, item: string) => {
    await run.step("pay", ({ idempotencyKey }) => payments.add(idempotencyKey).size);
    return run.spawn("ship", parcel, item);
  });
  await runWithKills(app, async () => {
    payments.clear();
    const { id } = await order.submit("tea", { id: "order-1" });
    assert.equal(await order.result(id), "tea sent");
    assert.equal(payments.size, 1);
    let failed = 0;
    for await (const job of app.jobs({ state: "any" })) failed += job.failures;
    failures.push(failed);
  });
  // Two points for each of four writes, and one for the outcome of the child.
  assert.equal(failures.length, 1 + 2 * 4 + 1);
  assert.deepEqual(failures.slice(0, 2), [0, 1]);
});

test("a payment outside of a step is caught, and can be rerun", async () => {
  const app = newApp();
  let payments = 0;
  let runs = 0;
  const order = app.job("order", () => ++payments);
  const scenario = async () => {
    runs++;
    payments = 0;
    // What an earlier run has left unfinished is gone.
    assert.equal((await app.submit("unserved", null, { unique: { key: "left" } })).duplicate, false);
    await order.result((await order.submit(null)).id);
    assert.equal(payments, 1, "paid twice");
  };
  const only = "before the result of order was stored";
  await assert.rejects(runWithKills(app, scenario), new RegExp(`killed ${only}: .*paid twice.*only: "${only}"`, "s"));
  runs = 0;
  await assert.rejects(runWithKills(app, scenario, { only }), /paid twice/);
  assert.equal(runs, 1);
});

test("a kill interrupts an at-most-once step", async () => {
  const app = newApp();
  let sent = 0;
  const mail = app.job("mail", { version: 1 }, async (run) => {
    try {
      await run.step("send", () => ++sent, { once: true });
      return "sent";
    } catch (error) {
      if (!(error instanceof StepError)) throw error;
      return "unknown";
    }
  });
  const scenario = async () => assert.equal(await mail.result((await mail.submit(null)).id), "unknown");
  await runWithKills(app, scenario, { only: "after the permit of step send of mail was stored" });
  assert.equal(sent, 0);
});
