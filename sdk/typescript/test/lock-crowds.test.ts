import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once, setMaxListeners } from "node:events";
import { describe, test } from "node:test";
import { promisify } from "node:util";
import { LockBusyError } from "holdfast-sdk";
import { deferred, eventually, Fixture, proxy, sharedNode } from "./helpers.js";
import { hold, program, queued, rejection } from "./lock-helpers.js";

const node = sharedNode();
/** No test can wait for such a lease to expire. */
const longTtl = { ttlMs: 600_000 };

test("thousands of holders and waiters need few descriptors", { skip: process.platform === "win32" }, async (t) => {
  const { app, kind: name } = new Fixture(t, [node()]);
  const command = [process.execPath, program, "crowd", name, JSON.stringify(longTtl)];
  const options = { env: { HOLDFAST_HTTP: node() }, signal: t.signal };
  const { stdout } = await promisify(execFile)(
    "/bin/sh",
    ["-c", 'ulimit -n 1024; exec "$@"', "-", ...command],
    options,
  );
  assert.equal(stdout.slice(0, 200), "done\n");
  assert.equal((await app.listLocks({ prefix: name, held: true }).next()).value, undefined);
});

// One at a time, because the proxies share this process, and a crowd would delay the renewals of another test.
void describe("many locks", () => {
  test("waiters that pause keep their order with those of another client, and can give up", async (t) => {
    const placed = new Set<string>();
    const url = await proxy(t, node(), async ({ method, body, forward }) => {
      const response = await forward();
      if (method === "AcquireLock") placed.add((JSON.parse(body) as { owner: { owner_id: string } }).owner.owner_id);
      return response;
    });
    const { app, kind: name } = new Fixture(t, [url]);
    const rival = new Fixture(t, [node()]).app;
    const { release } = await hold(t, rival, name, { owner: "first" });
    const owners = Array.from({ length: 40 }, (_, i) => String(i));
    const order: string[] = [];
    const waits = [];
    for (const owner of owners) {
      waits.push(app.withLock(name, { owner }, () => order.push(owner)));
      await eventually(() => placed.has(owner));
    }
    await assert.rejects(app.withLock(name, { maxWaitMs: 50 }, assert.ok), new LockBusyError(name, "first"));
    const abort = new AbortController();
    const aborted = app.withLock(name, { owner: "aborted", signal: abort.signal }, assert.ok);
    await eventually(() => placed.has("aborted"));
    abort.abort("stop");
    await assert.rejects(aborted, /^stop$/);

    waits.push(rival.withLock(name, () => order.push("rival")));
    await queued(rival, name, 17);
    await Promise.all([release(), ...waits]);
    assert.deepEqual(order, [...owners, "rival"]);
  });

  test("waiting calls delay neither a renewal nor a release", async (t) => {
    let stalled = 0;
    const renewed = deferred();
    const url = await proxy(t, node(), async ({ method, body, forward }) => {
      if (method === "RenewProcessLease" && stalled > 256) renewed.resolve();
      if (!body.includes("/stalled-")) return forward();
      stalled++;
      return undefined;
    });
    const { app, kind: name } = new Fixture(t, [url]);
    const { lock, release } = await hold(t, app, name, { ttlMs: 15_000 });
    const abort = new AbortController();
    const wait = (i: number) => app.withLock(`${name}/stalled-${i}`, { signal: abort.signal }, assert.ok);
    setMaxListeners(0, abort.signal);
    t.after(() => abort.abort());
    for (let i = 0; i < 400; i++) wait(i).catch(() => undefined);
    await Promise.race([renewed.promise, once(lock.signal, "abort")]);
    await release();
    await new Fixture(t, [node()]).app.withLock(name, { maxWaitMs: 0 }, () => undefined);
  });

  test("an aborted waiter reads only the slots that are held", async (t) => {
    const called = deferred();
    let reads = 0;
    const url = await proxy(t, node(), async ({ method, forward }) => {
      if (method === "GetProcessLease") reads++;
      if (method !== "AcquireLock") return forward();
      await forward();
      called.resolve();
      return undefined;
    });
    const { app, kind: name } = new Fixture(t, [url]);
    const abort = new AbortController();
    const aborted = app.withLock(name, { ...longTtl, slots: 100, signal: abort.signal }, assert.ok);
    await called.promise;
    abort.abort("stop");
    await assert.rejects(aborted, /^stop$/);

    await eventually(async () => (await app.listLocks({ prefix: name, held: true }).next()).done === true);
    assert.equal(reads, 1);
  });

  test("no release is dropped during an outage", async (t) => {
    let failing = true;
    const url = await proxy(t, node(), async ({ method, forward }) =>
      failing && method === "CompleteProcessLease" ? rejection("NoLeader", "no leader") : forward(),
    );
    const { app, kind: prefix, warnings } = new Fixture(t, [url]);
    await Promise.all(Array.from({ length: 1100 }, (_, i) => app.withLock(`${prefix}/${i}`, longTtl, () => undefined)));
    assert.ok(warnings.includes("failed to release lock; will retry"));
    failing = false;

    await eventually(async () => (await app.listLocks({ prefix, held: true }).next()).done === true);
  });
});
