import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { LockBusyError } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
import { deferred, Fixture, proxy, sharedNode } from "./helpers.js";
import { queued } from "./lock-helpers.js";

const node = sharedNode();
const done = () => "done";
const notReentrant = { name: "TypeError", message: /^lock `.*` is already held by this block, .* or set maxWaitMs$/ };

void describe("a nested wait", { concurrency: true, timeout: 60_000 }, () => {
  // Each number is the slots of a call, and 0 is the plain lock. The last call would wait for the others.
  const chains = ["0 0", "2 0", "0 2", "1 1", "2 2 2", "3 2 3", "3 3 2"];
  for (const chain of chains) {
    test(`for itself is an error, with the slots ${chain}`, async (t) => {
      const { app, kind: name } = new Fixture(t, [node()]);
      const calls = chain.split(" ").map((slots) => ({ slots: Number(slots) || undefined, signal: t.signal }));
      const enter = (): Promise<unknown> => app.withLock(name, calls.shift() ?? {}, enter);
      await assert.rejects(enter(), notReentrant);
      assert.deepEqual(calls, []);
    });
  }

  test("is recognized through another lock and another client of the cluster", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const unused = new Fixture(t, [node()]).app;
    const proxied = new Fixture(t, [await proxy(t, node(), ({ forward }) => forward())]).app;
    await app.withLock(name, () =>
      proxied.withLock(`${name}-inner`, async () => {
        for (const client of [app, unused, proxied])
          await assert.rejects(client.withLock(name, { signal: t.signal }, done), notReentrant);
      }),
    );
  });

  test("is allowed with a limit, or on another cluster", async (t) => {
    const other = await startCluster();
    t.after(() => other.stop());
    const { app, kind: name } = new Fixture(t, [node()]);
    await app.withLock(name, async () => {
      await assert.rejects(app.withLock(name, { maxWaitMs: 10 }, done), LockBusyError);
      assert.equal(await new Fixture(t, other.nodes).app.withLock(name, done), "done");
    });
  });

  test("is allowed for a free slot, which several tasks of the block can share", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const take = () => app.withLock(name, { slots: 2 }, (lock) => lock.slot);
    assert.deepEqual(await app.withLock(name, { slots: 2 }, () => Promise.all([take(), take()])), [1, 1]);
  });

  test("is allowed for work that the block leaves behind", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const ended = deferred();
    const calls: Promise<string>[] = [];
    await app.withLock(name, () => {
      calls.push(ended.promise.then(() => app.withLock(name, done)));
      calls.push(app.withLock(name, done));
    });
    ended.resolve();
    assert.deepEqual(await Promise.all(calls), ["done", "done"]);
  });

  test("is not that of another task, even if the block wakes it", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const entered = deferred();
    const other = entered.promise.then(() => app.withLock(name, done));
    await app.withLock(name, async () => {
      entered.resolve();
      await queued(app, name, 1);
    });
    assert.equal(await other, "done");
  });
});
