// Native timeouts on a blocked event loop. These tests cannot run beside others.
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { block, deferred, Fixture, replayed, sharedNode } from "./helpers.js";

const node = sharedNode();
const nothing = () => null;
const hourMs = 3_600_000;

for (const beside of ["an earlier timer", "a step that outlasts it"]) {
  test(`a timeout that an outcome has overtaken on a busy event loop loses again, beside ${beside}`, async (t) => {
    const seen = await replayed(new Fixture(t, [node()]), 1, async (run) => {
      const hint = beside === "an earlier timer" ? sleep(1) : Promise.resolve();
      const timedOut = sleep(1000, "wallet");
      const fast = run.step("fast", () => hint.then(nothing));
      const card = run.step("card", () => hint.then(() => "card"));
      const slow = run.step("slow", () => (beside === "an earlier timer" ? null : timedOut));
      // If both outcomes arrive in one response, no timer fires between them.
      const blocked = fast.then(() => block(run.attempt === 1 ? 1100 : 0));
      const [paid] = await Promise.all([Promise.race([card, timedOut]), blocked, slow]);
      return paid;
    });
    assert.equal(seen[1], seen[0]);
  });
}

for (const version of [undefined, 1]) {
  test(`a blocked event loop does not make a second timeout win, with version ${version ?? 0}`, async (t) => {
    let limitMs = hourMs;
    const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
      const startedAt = performance.now();
      const [slow, expired] = [sleep(10), deferred<string>()];
      const limit = setTimeout(expired.resolve, limitMs, "wallet");
      const card = run.step("card", () => slow.then(() => "card"));
      if (run.attempt > 1) block(limitMs + 10);
      const [paid] = await Promise.all([Promise.race([card, expired.promise]), slow]);
      clearTimeout(limit);
      // In the first run, the limit is out of reach of a busy machine.
      limitMs = performance.now() - startedAt + 100;
      return paid;
    });
    assert.deepEqual(seen, ["card", "card"]);
  });
}

for (const version of [undefined, 1]) {
  test(`a second timeout that overtakes the first restarts the replay, with version ${version ?? 0}`, async (t) => {
    let runs = 0;
    let limitMs = hourMs;
    const seen = await replayed(new Fixture(t, [node()]), version, async (run) => {
      const startedAt = performance.now();
      const blocked = ++runs === 2;
      // Node fires all due timers of one duration together, so an older one pulls the limit forward.
      const older = setTimeout(nothing, limitMs);
      if (blocked) block(limitMs);
      const [slow, expired] = [sleep(10), deferred<string>()];
      const limit = setTimeout(expired.resolve, blocked ? limitMs : hourMs, "wallet");
      const card = run.step("card", () => slow.then(() => "card"));
      if (blocked) block(limitMs + 10);
      const [paid] = await Promise.all([Promise.race([card, expired.promise]), slow]);
      await card;
      clearTimeout(older);
      clearTimeout(limit);
      limitMs = Math.ceil(performance.now() - startedAt) + 100;
      return paid;
    });
    assert.deepEqual([seen, runs], [["card", "card"], 3]);
  });
}

test("a timeout wins again if the process was paused while it called the loser", async (t) => {
  const seen = await replayed(new Fixture(t, [node()]), 1, async (run) => {
    const expired = deferred<string>();
    const timer = setTimeout(() => expired.resolve("wallet"), 1000);
    const pay = () => {
      timer._onTimeout(); // the first run need not wait for it
      clearTimeout(timer);
      return "card";
    };
    const now = performance.now.bind(performance);
    const paused = t.mock.method(performance, "now", () => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 5);
      return now();
    });
    const card = run.step("card", pay);
    paused.mock.restore();
    const paid = await Promise.race([card, expired.promise]);
    await card;
    return paid;
  });
  assert.deepEqual(seen, ["wallet", "wallet"]);
});
