// orders.test.ts
import assert from "node:assert/strict";
import { test } from "node:test";
import { startCluster } from "holdfast-sdk/testing";
import { processOrder } from "./orders.js";
import { app } from "./shop.js";

test("an unanswered order expires", async (t) => {
  const cluster = await startCluster({ timeSkipping: true });
  t.after(() => cluster.stop());
  cluster.work(app);

  const { id } = await processOrder.submit({ items: ["piano"], total: 900 });
  assert.equal(await processOrder.result(id), "expired");
});
