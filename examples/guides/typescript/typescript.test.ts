import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";
import { Holdfast, PermanentError, StepError } from "holdfast-sdk";
import { z } from "zod";
import { work } from "./support.js";

const app = new Holdfast();

const Meeting = z.object({ topic: z.string(), start: z.coerce.date() });

const invite = app.job("invite", { input: Meeting, attempts: 5 }, (_run, meeting) => {
  return `${meeting.topic} in ${meeting.start.getUTCFullYear()}`; // start is a Date again
});

const download = app.job("download", { version: 1 }, (run, url: string) => {
  // region signal
  return run.step("download", async ({ signal }) => {
    const response = await fetch(url, { signal });
    return response.text();
  });
  // endregion
});

const answers: string[] = [];

const turn = app.job("turn", { version: 1 }, async (run) => {
  const stop = new AbortController();
  const options = { signal: stop.signal };
  // As a step, the wait can be given up too, and then takes no later signal.
  const listening = run.step("listen", async () => await run.waitFor("stop"), options);
  listening.then(() => stop.abort()).catch(() => undefined);
  try {
    return await run.step("answer", ({ signal }) => answer(signal), options);
  } catch (error) {
    if (!stop.signal.aborted) throw error;
    return "stopped";
  } finally {
    stop.abort();
    await Promise.allSettled([listening]);
  }
});

async function answer(signal: AbortSignal): Promise<string> {
  if (answers.length > 0) return answers.splice(0).join();
  if (!signal.aborted) await once(signal, "abort");
  throw signal.reason;
}

function charge(total: number): string {
  throw new PermanentError("card_declined", `cannot charge ${total}`);
}

const pay = app.job("pay", { version: 1 }, async (run, total: number) => {
  try {
    return await run.step("charge", () => charge(total));
  } catch (error) {
    if (!(error instanceof StepError)) throw error;
    return `not paid: ${error.code}`;
  }
});

async function quote(carrier: string, signal: AbortSignal): Promise<string> {
  if (carrier === "slow") await once(signal, "abort");
  return `a quote from ${carrier}`;
}

const ship = app.job("ship", { version: 1 }, (run, carriers: string[]) => {
  return run.step("quote", ({ signal }) => Promise.any(carriers.map((carrier) => quote(carrier, signal))));
});

work(app);

test("schema", async () => {
  const { id } = await invite.submit({ topic: "Raft", start: new Date("2030-06-01") });
  assert.equal(await invite.result(id), "Raft in 2030");
  await assert.rejects(invite.submit({ topic: "Raft", start: "soon" }));
});

test("signal", async () => {
  const { id } = await download.submit("data:,hello");
  assert.equal(await download.result(id), "hello");
});

test("execute", async () => {
  const text = await app.execute(invite, { topic: "Launch", start: new Date("2030-05-01") });
  assert.equal(text, "Launch in 2030");
});

test("catch", async () => {
  const { id } = await pay.submit(20);
  assert.equal(await pay.result(id), "not paid: card_declined");
});

test("race", async () => {
  const { id } = await ship.submit(["slow", "fast"]);
  assert.equal(await ship.result(id), "a quote from fast");
});

test("stop", async () => {
  const { id } = await turn.submit(null);
  await app.signal(id, "stop");
  assert.equal(await turn.result(id), "stopped");
});

test("no stop", async () => {
  answers.push("Hello");
  const { id } = await turn.submit(null);
  assert.equal(await turn.result(id), "Hello");
});
