import assert from "node:assert/strict";
import { test } from "node:test";
import { Holdfast } from "holdfast-sdk";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

const app = new Holdfast();
const reserved = new Set<string>();
const reserve = (room: string) => void reserved.add(room);
const release = (room: string) => reserved.delete(room);

const search = app.job("search", { version: 1 }, (run, query: string) => `${query}.html`);

// region fan-out
const research = app.workflow("research", (run, queries: string[]) => {
  const searches = queries.map((query, i) => run.spawn(`search ${i}`, search, query));
  return run.all(searches);
});
// endregion

const lookup = app.workflow("lookup", async (run, query: string) => {
  const first = await run.select({
    child: run.spawn("search", search, query),
    deadline: run.timer("deadline", 3_600_000),
  });
  if (first.key === "deadline") return "no result in time";
  return first.value;
});

const booking = app.workflow("booking", { cleanupTimeoutMs: 600_000 }, async (run, room: string) => {
  try {
    await run.step("reserve", () => reserve(room));
    return await run.waitFor<boolean>("paid");
  } catch (error) {
    if (run.cancelReason !== undefined) await run.cleanup(() => run.step("release", () => release(room)));
    throw error;
  }
});

work(app);

test("a fan-out returns its results in order", async () => {
  const job = await research.submit(["raft", "leases"]);
  assert.deepEqual(await research.result(job.id), ["raft.html", "leases.html"]);
});

test("the child wins against the deadline", async () => {
  const job = await lookup.submit("raft");
  assert.equal(await lookup.result(job.id), "raft.html");
});

test("a suspended job cleans up", async () => {
  const job = await booking.submit("12");
  await suspended(app, job.id);
  assert.ok(reserved.has("12"));
  await app.cancel(job.id);
  assert.equal((await app.wait(job.id)).state, "cancelled");
  assert.equal(reserved.size, 0);
});
