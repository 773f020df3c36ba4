import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { runWithKills } from "holdfast-sdk/testing";

const newApp = () => new Holdfast({ logger: { warn: () => undefined } });

test("a later generation has its own kill points", async () => {
  const app = newApp();
  let payments = 0;
  const order = app.job("order", { version: 1 }, async (run, due: boolean) => {
    await run.step("pay", () => (due ? ++payments : 0));
    if (!due) await run.continueAsNew(true);
  });
  const scenario = async () => {
    payments = 0;
    await order.result((await order.submit(false)).id);
    assert.equal(payments, 1);
  };
  await assert.rejects(runWithKills(app, scenario), /killed before step pay of generation 2 of order was/);
});

test("a run does not see the limits of an earlier one", async () => {
  const app = newApp();
  const order = app.job("order", () => null);
  await runWithKills(app, async () => {
    for await (const limit of app.limits.list()) assert.fail(`${limit.key} is left`);
    await order.result((await order.submit(null)).id);
    await app.limits.pause("bank");
  });
});

test("a test that kills nothing, or never ends, fails", async () => {
  const app = newApp();
  app.job("order", () => null);
  const idle = () => undefined;
  const endless = () => new Promise(() => undefined);
  await assert.rejects(runWithKills(app, idle), /no writes/);
  await assert.rejects(runWithKills(app, idle, { only: "typo" }), /did not reach/);
  await assert.rejects(runWithKills(app, endless, { only: "here", timeoutMs: 1 }), /killed here: .*did not finish/);
});
