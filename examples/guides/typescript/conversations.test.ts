import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { holdfast, work } from "./support.js";

const app = new Holdfast();
const react = (history: string[], message: string) => `re: ${message}`;

// region device
const device = app.workflow("device", { keepInMemory: true }, async (run, history: string[]) => {
  for (let turn = 0; ; turn++) {
    // The signal's name is the same in every turn, so its wait needs a scope.
    const message = await run.scope(`turn ${turn}`, () => run.waitFor<string>("message"));
    if (message === "retired") return history;
    const action = await run.step(`react ${turn}`, () => react(history, message));
    history = [...history, message, action].slice(-20);
    if (await run.shouldContinueAsNew(`long ${turn}`)) return run.continueAsNew(history);
  }
});
// endregion

work(app);

async function send(serial: string, messageId: string, text: string): Promise<string> {
  // region send
  const job = await device.signalOrSubmit(`device/${serial}`, [], "message", text, { id: messageId });
  // endregion
  return job.id;
}

test("messages reach one job once", async () => {
  const id = await send("a1", "message-1", "hot");
  assert.equal(await send("a1", "message-1", "hot"), id);
  assert.equal(await send("a1", "message-2", "retired"), id);
  assert.deepEqual(await device.result(id), ["hot", "re: hot"]);
});

test("the history survives continue-as-new", async () => {
  const long = "x".repeat(600_000); // two such turns make the journal long
  const id = await send("b2", "message-3", long);
  await send("b2", "message-4", long);
  await send("b2", "message-5", "retired");
  assert.equal((await device.result(id)).length, 4);
  assert.match(await holdfast("job", "get", id, "--output", "json"), /"as_new"/);
});
