import assert from "node:assert/strict";
import { beforeEach, test } from "node:test";
import { Holdfast, JobFailedError, PermanentError, StepError } from "holdfast-sdk";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

interface Order {
  item: string;
  cents: number;
}

const app = new Holdfast();
const pollIntervalMs = 10;
let effects: string[] = [];

beforeEach(() => {
  effects = [];
});

function charge(order: Order): void {
  effects.push(`charge ${order.cents}`);
}

function ship(order: Order, address: string): string {
  effects.push("ship");
  return `${order.item} to ${address}`;
}

// region order
const processOrder = app.workflow("order", async (run, order: Order) => {
  await run.step("charge", () => charge(order));
  const address = await run.waitFor<string>("address"); // for days, without a worker
  return run.step("ship", () => ship(order, address));
});
// endregion

function hasArrived(parcel: string): boolean {
  effects.push(parcel);
  return effects.length === 3;
}

const track = app.workflow("track", async (run, parcel: string) => {
  // region loop
  for (let poll = 0; ; poll++) {
    if (await run.step(`track ${poll}`, () => hasArrived(parcel))) break;
    await run.sleep(`pause ${poll}`, pollIntervalMs);
  }
  // endregion
});

// region cart
const cart = app.workflow("shopping-cart", { keepInMemory: true }, async (run) => {
  const items: string[] = [];
  for (let turn = 0; ; turn++) {
    const next = await run.scope(`turn ${turn}`, () =>
      run.select({ add: run.onSignal<string>("add"), checkout: run.onSignal("checkout") }),
    );
    if (next.key === "checkout") return items;
    items.push(next.value);
  }
});
// endregion

function payByCard(order: Order): string {
  throw new PermanentError("declined", `${order.cents} is over the limit`);
}

function payByWallet(order: Order): string {
  return `${order.cents} from the wallet`;
}

const checkout = app.workflow("checkout", async (run, order: Order) => {
  // region fallback
  try {
    return await run.step("card", () => payByCard(order), { attempts: 5, timeoutMs: 60_000 });
  } catch (error) {
    if (!(error instanceof StepError) || error.code !== "declined") throw error;
    return await run.step("wallet", () => payByWallet(order));
  }
  // endregion
});

function download(url: string): string {
  return `page ${url}`;
}

const crawl = app.workflow("crawl", async (run, urls: string[]) => {
  // region map
  return await run.map("pages", urls, (url) => run.step("fetch", () => download(url)), { limit: 8 });
  // endregion
});

function wire(cents: number): void {
  effects.push(`wire ${cents}`);
  throw new Error("connection reset");
}

const payout = app.job("payout", { version: 1 }, async (run, cents: number) => {
  await run.step("wire", () => wire(cents), { once: true });
});

work(app);

test("a replay skips the charge", async () => {
  const job = await processOrder.submit({ item: "tea", cents: 250 });
  await suspended(app, job.id);
  // region signal
  await app.signal(job.id, "address", "12 Main Street");
  // endregion
  assert.equal(await processOrder.result(job.id), "tea to 12 Main Street");
  assert.deepEqual(effects, ["charge 250", "ship"]);
});

test("a loop polls until the parcel has arrived", async () => {
  const job = await track.submit("parcel-1");
  await track.result(job.id);
  assert.equal(effects.length, 3);
});

test("a declined card falls back", async () => {
  const job = await checkout.submit({ item: "tea", cents: 250 });
  assert.equal(await checkout.result(job.id), "250 from the wallet");
});

test("a map returns its results in order", async () => {
  const job = await crawl.submit(["a", "b"]);
  assert.deepEqual(await crawl.result(job.id), ["page a", "page b"]);
});

test("an at-most-once step is not retried", async () => {
  const job = await payout.submit(250);
  await assert.rejects(payout.result(job.id), JobFailedError);
  assert.deepEqual(effects, ["wire 250"]);
});

test("a loop gets every signal", async () => {
  const { id } = await cart.submit(null);
  for (const item of ["tea", "jam"]) await app.signal(id, "add", item);
  await app.signal(id, "checkout", true);
  assert.deepEqual(await cart.result(id), ["tea", "jam"]);
});
