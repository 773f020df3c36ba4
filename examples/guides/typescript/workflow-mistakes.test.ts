// Each test shows that the wrong code goes wrong, and that the right code does not.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { after, afterEach, test } from "node:test";
import { Holdfast, PermanentError, type Step, type WorkflowRun } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";

const hourMs = 3_600_000;
const cluster = await startCluster({ timeSkipping: true });
const workers: (() => Promise<void>)[] = [];
const stopWorkers = () => Promise.all(workers.splice(0).map((stop) => stop()));

afterEach(stopWorkers);
after(() => cluster.stop());

type Workflow = (run: WorkflowRun) => Promise<unknown>;

async function start(workflow: Workflow): Promise<{ app: Holdfast; id: string }> {
  const app = new Holdfast();
  // A short backoff would pass in real time.
  const definition = app.workflow(randomUUID(), { backoff: { firstMs: 40_000 } }, workflow);
  workers.push(cluster.work(app));
  const { id } = await definition.submit(null);
  return { app, id };
}

async function resultOf(workflow: Workflow): Promise<unknown> {
  const { app, id } = await start(workflow);
  return app.result(id);
}

test("a step changes a variable", async () => {
  const getPrice = () => 3;
  async function wrong(run: WorkflowRun) {
    const prices: number[] = [];
    // Wrong
    await run.step("price", () => prices.push(getPrice()));
    return prices;
  }
  async function right(run: WorkflowRun) {
    const prices: number[] = [];
    // Right
    prices.push(await run.step("price", getPrice));
    return prices;
  }
  await assert.rejects(resultOf(wrong), { code: "invalid_step" });
  assert.deepEqual(await resultOf(right), [3]);
});

test("a random ID", async () => {
  function wrong() {
    // Wrong
    const ticket = { issued: new Date(), id: randomUUID() };
    return Promise.resolve(JSON.stringify(ticket));
  }
  async function right(run: WorkflowRun) {
    // Right
    const ticket = { issued: new Date(), id: await run.step("id", () => randomUUID()) };
    return JSON.stringify(ticket);
  }
  await assert.rejects(resultOf(wrong), { code: "invalid_step" });
  await resultOf(right);
});

test("a closure captures another value", async () => {
  const prices = { tea: 3 };
  const charge = (price: number) => price;
  async function wrong(run: WorkflowRun) {
    // Wrong
    const price = prices.tea;
    await run.step("charge", () => charge(price));
    await run.sleep("delivery", 2 * hourMs);
    return price;
  }
  async function right(run: WorkflowRun) {
    // Right
    const price = await run.step("price", () => prices.tea);
    await run.step("charge", () => charge(price), { input: price });
    await run.sleep("delivery", 2 * hourMs);
    return price;
  }
  const jobs = [await start(wrong), await start(right)];
  await cluster.advance({ hours: 1 });
  prices.tea = 4;
  assert.deepEqual(await Promise.all(jobs.map(({ app, id }) => app.result(id))), [4, 3]);
});

test("a step that was given up has taken effect", async () => {
  const minuteMs = 60_000;
  let booked = false;
  const release = () => (booked = false);
  function book(): never {
    booked = true;
    throw new Error("the response was lost");
  }
  async function wrong(run: WorkflowRun) {
    const booking = run.timeout("limit", minuteMs, () => run.step("book", book));

    // Wrong
    await booking.catch(() => "not booked");
  }
  async function right(run: WorkflowRun) {
    const booking = run.timeout("limit", minuteMs, () => run.step("book", book));
    // Right
    await booking.catch(() => run.cleanup(() => run.step("release", release)));
  }
  await resultOf(wrong);
  assert.equal(booked, true);
  await resultOf(right);
  assert.equal(booked, false);
});

test("an undo overtakes a step", async () => {
  const effects: string[] = [];
  const agency = new EventEmitter();
  function bookFlight(): never {
    throw new PermanentError("sold_out");
  }
  async function bookHotel({ signal }: Step) {
    await Promise.race([once(signal, "abort"), once(agency, "released")]);
    effects.push("hotel");
  }
  function release() {
    effects.push("release");
    agency.emit("released");
  }
  const trip = (isWrong: boolean) => async (run: WorkflowRun) => {
    const undo = () => run.step("release", release);
    // region overtaken
    const bookBoth = () => Promise.all([run.step("flight", bookFlight), run.step("hotel", bookHotel)]);
    // endregion
    if (isWrong) {
      // region overtaken
      // Wrong: if the flight fails, the hotel may be booked after the undo.
      await bookBoth().catch(undo);
      // endregion
    } else {
      // region overtaken
      // Right. run.timeout works too.
      await run.abortable(bookBoth).catch(undo);
      // endregion
    }
  };
  await resultOf(trip(true));
  assert.deepEqual(effects.splice(0), ["release", "hotel"]);
  await resultOf(trip(false));
  assert.deepEqual(effects, ["hotel", "release"]);
});

test("the loser of a race would take a signal", async () => {
  const parse = String;
  const waitAgain = (run: WorkflowRun) => run.scope("again", () => run.waitFor("reply"));
  async function wrong(run: WorkflowRun) {
    // Wrong: `then` or an async function makes a branch, which keeps waiting.
    await Promise.race([run.waitFor("reply").then(parse), run.sleep("deadline", hourMs)]);
    return await waitAgain(run);
  }
  async function right(run: WorkflowRun) {
    // Right: race the wait itself, or race inside run.abortable.
    await Promise.race([run.waitFor("reply"), run.sleep("deadline", hourMs)]);
    return await waitAgain(run);
  }
  await assert.rejects(resultOf(wrong), { code: "invalid_step" });
  const { app, id } = await start(right);
  await cluster.advance({ hours: 2 });
  await app.signal(id, "reply", "late");
  assert.equal(await app.result(id), "late");
});

test("a timeout keeps running during an outage", async () => {
  let isDown = true;
  function book() {
    if (isDown) throw new Error("connection reset");
    return "booked";
  }
  async function wrong(run: WorkflowRun) {
    // Wrong
    await run.timeout("limit", 60_000, () => run.step("book", book));
  }
  async function right(run: WorkflowRun) {
    // Right
    await run.step("book", book, { timeoutMs: 60_000 });
  }
  async function afterOutage(workflow: Workflow) {
    isDown = true;
    const { app, id } = await start(workflow);
    await cluster.advance({ seconds: 1 });
    await stopWorkers();
    await cluster.advance({ hours: 1 }, { wait: false });
    isDown = false;
    workers.push(cluster.work(app));
    return app.result(id);
  }
  await assert.rejects(afterOutage(wrong), { code: "workflow_timeout" });
  await afterOutage(right);
});

test("a loop fills the journal", async () => {
  const site = "shop";
  const maxPolls = 2;
  let latestPoll = 0;
  async function checkAndSleep(run: WorkflowRun, poll: number) {
    await run.step(`check ${poll}`, () => (latestPoll = poll));
    await run.sleep(`pause ${poll}`, hourMs);
  }
  async function wrong(run: WorkflowRun) {
    // Wrong
    for (let poll = 0; ; poll++) await checkAndSleep(run, poll);
  }
  async function right(run: WorkflowRun) {
    // Right
    for (let poll = 0; poll < maxPolls; poll++) await checkAndSleep(run, poll);
    return run.continueAsNew(site);
  }
  async function pollsInJournal(workflow: Workflow) {
    const { app, id } = await start(workflow);
    await cluster.advance({ hours: 2.5 });
    await app.cancel(id);
    await app.wait(id);
    return latestPoll + 1;
  }
  assert.equal(await pollsInJournal(wrong), 3);
  assert.equal(await pollsInJournal(right), 1);
});
