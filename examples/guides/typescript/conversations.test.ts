import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { holdfast, work } from "./support.js";

const app = new Holdfast();
const reply = (history: string[], message: string) => `re: ${message}`;

// region chat
const chat = app.workflow("chat", async (run, history: string[]) => {
  for (let turn = 0; ; turn++) {
    // The signal's name is the same in every turn, so its wait needs a scope.
    const message = await run.scope(`turn ${turn}`, () => run.waitFor<string>("message"));
    if (message === "bye") return history;
    const response = await run.step(`reply ${turn}`, () => reply(history, message));
    history = [...history, message, response].slice(-20);
    if (await run.shouldContinueAsNew(`long ${turn}`)) return run.continueAsNew(history);
  }
});
// endregion

work(app);

async function send(user: string, messageId: string, text: string): Promise<string> {
  // region send
  const job = await chat.signalOrSubmit(`user/${user}`, [], "message", text, { id: messageId });
  // endregion
  return job.id;
}

test("messages reach one job once", async () => {
  const id = await send("ann", "message-1", "hi");
  assert.equal(await send("ann", "message-1", "hi"), id);
  assert.equal(await send("ann", "message-2", "bye"), id);
  assert.deepEqual(await chat.result(id), ["hi", "re: hi"]);
});

test("the history survives continue-as-new", async () => {
  const long = "x".repeat(600_000); // two such turns make the journal long
  const id = await send("bob", "message-3", long);
  await send("bob", "message-4", long);
  await send("bob", "message-5", "bye");
  assert.equal((await chat.result(id)).length, 4);
  assert.match(await holdfast("job", "get", id, "--output", "json"), /"as_new"/);
});
