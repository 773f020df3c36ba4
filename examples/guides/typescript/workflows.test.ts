import assert from "node:assert/strict";
import { once } from "node:events";
import { after, beforeEach, mock, test } from "node:test";
import { Holdfast, outsideWorkflow, PermanentError, quietInReplay } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";

interface Order {
  city: string;
}

const app = new Holdfast();
const logger = { info: mock.fn<(line: string) => void>() };
const dayMs = 86_400_000;
let effects: string[] = [];

beforeEach(() => {
  effects = [];
});

function bookFlight(order: Order, signal?: AbortSignal): void {
  signal?.throwIfAborted();
  if (order.city === "Atlantis") throw new PermanentError("sold_out", "no seat is left");
  effects.push("flight");
}

async function bookHotel(order: Order, signal?: AbortSignal): Promise<void> {
  if (signal && order.city === "Atlantis") await once(signal, "abort");
  signal?.throwIfAborted();
  effects.push("hotel");
}

const release = (order: Order) => effects.push(`release ${order.city}`);

// region first
const booking = app.workflow("booking", async (run, order: Order) => {
  await run.step("flight", () => bookFlight(order));
  await run.step("hotel", () => bookHotel(order));
  return await run.waitFor<string>("confirmed");
});
// endregion

const parallelBooking = app.workflow("parallel-booking", async (run, order: Order) => {
  // region parallel
  await Promise.all([run.step("flight", () => bookFlight(order)), run.step("hotel", () => bookHotel(order))]);
  // endregion
  return await run.waitFor<string>("confirmed");
});

const lateClosure = app.workflow("late-closure", async (run, city: string) => {
  const seen = run.step("read", () => city);
  city = "changed";
  return await seen;
});

// region trip
const trip = app.workflow("trip", async (run, order: Order) => {
  try {
    return await run.timeout("deadline", 3 * dayMs, async () => {
      await Promise.all([
        run.step("flight", ({ signal }) => bookFlight(order, signal)),
        run.step("hotel", ({ signal }) => bookHotel(order, signal)),
      ]);
      return await run.waitFor<string>("confirmed");
    });
  } catch (error) {
    await run.cleanup(() => run.step("release", () => release(order)));
    throw error;
  }
});
// endregion

const sendInvitation = (guest: string) => effects.push(guest);

const log = quietInReplay(logger); // console, pino or winston

const inviteAll = app.workflow("invite", async (run, guests: string[]) => {
  async function invite(guest: string) {
    await run.step("send", () => sendInvitation(guest));
    await run.sleep("pause", dayMs);
    await run.step("remind", () => sendInvitation(guest));
  }
  log.info(`inviting ${guests.length} guests`);
  await run.map("guests", guests, invite, { limit: 100 });
});

const resize = app.job("resize", { version: 1 }, (run, photo: string) => `small-${photo}`);

const album = app.workflow("album", { keepInMemory: true }, (run, photos: string[]) => {
  return run.map("photos", photos, (photo) => run.spawn("resize", resize, photo), { limit: 10 });
});

let onThinking = (): void => undefined;
const save = (reply: string) => effects.push(`save ${reply}`);

async function askModel(prompt: string, signal: AbortSignal): Promise<string> {
  if (prompt === "easy") return "yes";
  onThinking();
  await once(signal, "abort");
  effects.push("aborted");
  throw signal.reason;
}

const chat = app.workflow("chat", async (run, prompt: string) => {
  const reply = await run.abortable(() => {
    const answer = run.step("answer", ({ signal }) => askModel(prompt, signal));
    const stop = run.waitFor("stop").then(() => "stopped");
    return Promise.race([answer, stop]); // the block gives up the loser
  });
  await run.step("save", () => save(reply));
});

const metered = app.workflow("metered", async (run, exempt: boolean) => {
  const flushSoon = () => setTimeout(() => undefined, 1);
  if (exempt) outsideWorkflow(flushSoon);
  else flushSoon();
  return await run.step("work", () => "done");
});

// The workflows get a node of their own, whose clock the tests advance.
const cluster = await startCluster({ timeSkipping: true });
after(() => cluster.stop());
cluster.work(app);

for (const [name, workflow] of Object.entries({ sequential: booking, parallel: parallelBooking })) {
  test(`a replay repeats no ${name} booking`, async () => {
    const { id } = await workflow.submit({ city: "Oslo" });
    await cluster.advance({ days: 2 });
    await app.signal(id, "confirmed", "enjoy");
    assert.equal(await workflow.result(id), "enjoy");
    assert.deepEqual(effects.sort(), ["flight", "hotel"]);
  });
}

test("a step's function sees a variable that changes after the call", async () => {
  const { id } = await lateClosure.submit("Oslo");
  assert.equal(await lateClosure.result(id), "changed");
});

test("a trip is confirmed", async () => {
  const { id } = await trip.submit({ city: "Oslo" });
  await cluster.advance({ days: 2 });
  await app.signal(id, "confirmed", "enjoy");
  assert.equal(await trip.result(id), "enjoy");
  assert.deepEqual(effects.sort(), ["flight", "hotel"]);
});

test("a trip is sold out", async () => {
  const { id } = await trip.submit({ city: "Atlantis" });
  await assert.rejects(trip.result(id), { code: "sold_out" });
  assert.deepEqual(effects, ["release Atlantis"]);
});

test("a trip times out", async () => {
  const { id } = await trip.submit({ city: "Oslo" });
  await assert.rejects(trip.result(id), { code: "workflow_timeout" });
  assert.deepEqual(effects.sort(), ["flight", "hotel", "release Oslo"]);
});

test("a trip is canceled", async () => {
  const { id } = await trip.submit({ city: "Oslo" });
  await cluster.advance({ days: 2 });
  await app.cancel(id);
  assert.equal((await app.wait(id)).state, "cancelled");
  assert.deepEqual(effects.sort(), ["flight", "hotel", "release Oslo"]);
});

test("a map sleeps, and its replay logs nothing", async () => {
  const { id } = await inviteAll.submit(["ann", "bob"]);
  await inviteAll.result(id);
  assert.deepEqual(effects.sort(), ["ann", "ann", "bob", "bob"]);
  assert.equal(logger.info.mock.callCount(), 1);
});

test("an album has a child for each photo", async () => {
  const { id } = await album.submit(["a.jpg", "b.jpg"]);
  assert.deepEqual(await album.result(id), ["small-a.jpg", "small-b.jpg"]);
});

test("a Stop signal aborts the request before the save", async () => {
  const thinking = new Promise<void>((resolve) => (onThinking = resolve));
  const { id } = await chat.submit("hard");
  await thinking;
  await app.signal(id, "stop");
  await chat.result(id);
  assert.deepEqual(effects, ["aborted", "save stopped"]);
});

test("without a Stop signal, the answer is saved", async () => {
  const { id } = await chat.submit("easy");
  await chat.result(id);
  assert.deepEqual(effects, ["save yes"]);
});

test("a native timer is an error, except in outsideWorkflow", async () => {
  const exempt = await metered.submit(true);
  assert.equal(await metered.result(exempt.id), "done");
  const { id } = await metered.submit(false);
  await cluster.advance({ seconds: 2 });
  assert.match(JSON.stringify(await app.get(id)), /workflow code cannot use a native timer/);
});
