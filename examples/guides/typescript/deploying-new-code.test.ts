import assert from "node:assert/strict";
import { readFile } from "node:fs/promises";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { replay } from "holdfast-sdk/testing";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

// This file runs in sdk/typescript/build/guides.
process.chdir("../../../../examples/guides/typescript");

const app = new Holdfast();
const effects: string[] = [];

function checkFraud(item: string): void {
  effects.push(`check ${item}`);
}

function charge(item: string): string {
  effects.push(`charge ${item}`);
  return "receipt-1";
}

function ship(item: string): void {
  effects.push(`ship ${item}`);
}

// region order
const order = app.workflow("order", { version: 2 }, async (run, item: string) => {
  if (run.handlerVersion >= 2) await run.step("check fraud", () => checkFraud(item));
  await run.step("charge", () => charge(item));
  return run.waitFor<string>("shipped");
});
// endregion

let cutover = new Date("2100-01-01T00:00:00Z");

const delivery = app.workflow("delivery", async (run, item: string) => {
  await run.waitFor("paid");
  if (run.now() >= cutover) await run.step("check fraud", () => checkFraud(item));
  await run.step("ship", () => ship(item));
});

work(app);

// region replay
test("old orders still replay", async () => {
  await replay(app, await readFile("testdata/order.json"));
});
// endregion

test("new orders take the new path", async () => {
  const job = await order.submit("book");
  await suspended(app, job.id);
  await app.signal(job.id, "shipped", "today");
  assert.equal(await order.result(job.id), "today");
  assert.deepEqual(effects, ["check book", "charge book"]);
});

test("a running job gets the new step after the cutover", async () => {
  effects.length = 0;
  const early = await delivery.submit("pen");
  const late = await delivery.submit("ink");
  await suspended(app, late.id);
  await app.signal(early.id, "paid");
  await delivery.result(early.id);
  cutover = new Date();
  await app.signal(late.id, "paid");
  await delivery.result(late.id);
  assert.deepEqual(effects, ["ship pen", "check ink", "ship ink"]);
});
