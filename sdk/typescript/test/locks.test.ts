import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { LockBusyError, LockLostError, type LockOptions } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
import { block, call, deferred, eventually, Fixture, proxy, serve, sharedNode } from "./helpers.js";
import { hold, queued, rejection, start, statusOf } from "./lock-helpers.js";

const node = sharedNode();
/** No test can wait for such a lease to expire. */
const longTtl = { ttlMs: 600_000 };
const unreachable = () => assert.fail("the block has run");

test("a lock is renewed while the event loop is blocked", async (t) => {
  const { app, kind: name } = new Fixture(t, [node()]);
  await app.withLock(name, { ttlMs: 3000 }, async (lock) => {
    block(3100);
    lock.check();
    assert.equal((await statusOf(app, name))?.fencingToken, lock.fencingToken);
  });
});

void describe("locks", { concurrency: true }, () => {
  test("a lock is released after its block, however that ends", async (t) => {
    const { app, kind: name, warnings } = new Fixture(t, [node()]);
    const first = await app.withLock(name, (lock) => lock);
    assert.throws(first.check, { name: "LockLostError", message: /its block has ended/ });
    assert.ok(first.signal.aborted);
    const failure = new Error("the block's own");
    const failing = app.withLock(name, { maxWaitMs: 0 }, (lock) => {
      assert.ok(lock.fencingToken > first.fencingToken);
      throw failure;
    });
    await assert.rejects(failing, (error) => error === failure);
    const status = await statusOf(app, name);
    assert.deepEqual([status?.holder, status?.temporary, warnings], [undefined, true, []]);
  });

  test("waiters get the lock in the order of their arrival", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const { release } = await hold(t, app, name, { owner: "first", kind: "backup", temporary: false });
    const owners = ["d", "b", "c", "a"];
    const order: string[] = [];
    const waits = [];
    for (const owner of owners) {
      waits.push(app.withLock(name, { owner }, () => order.push(owner)));
      await queued(app, name, waits.length);
    }
    const { holder, kind, temporary, waiters = [] } = (await statusOf(app, name)) ?? {};
    assert.deepEqual([holder, kind, temporary, waiters.map(({ owner }) => owner)], ["first", "backup", false, owners]);
    await Promise.all([release(), ...waits]);
    assert.deepEqual(order, owners);
  });

  test("a limited wait names the holder, and gives up its place", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    await hold(t, app, name, { owner: "rival" });
    for (const maxWaitMs of [0, 300]) {
      const beganAt = performance.now();
      const error = await app.withLock(name, { maxWaitMs }, unreachable).catch((error: unknown) => error);
      assert.ok(error instanceof LockBusyError && performance.now() - beganAt >= maxWaitMs);
      assert.deepEqual([error.lockName, error.holder], [name, "rival"]);
    }
    await queued(app, name, 0);
  });

  test("a semaphore has as many holders as slots", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const holders = [await hold(t, app, name, { slots: 2 }), await hold(t, app, name, { slots: 2 })];
    await assert.rejects(app.withLock(name, { slots: 2, maxWaitMs: 0 }, unreachable), LockBusyError);
    const third = app.withLock(name, { slots: 2 }, (lock) => lock.slot);
    await holders[1]?.release();
    assert.deepEqual([...holders.map(({ lock }) => lock.slot), await third], [0, 1, 1]);
  });

  test("a lock is not a job", async (t) => {
    const { app, kind } = new Fixture(t, [node()]);
    await hold(t, app, kind, { kind });
    assert.equal((await app.jobs({ kind }).next()).value, undefined);
    assert.equal((await app.jobs({ kind, order: "newest" }).next()).value, undefined);
    assert.equal((await app.queues()).get(kind), undefined);
    const calls = [() => app.restart(kind), () => app.raiseBudget(kind, { tokens: 1 })];
    for (const call of calls) await assert.rejects(call, { code: "InvalidArgument", message: /lease release --force/ });
  });

  test("invalid options are rejected", async (t) => {
    const { app, kind } = new Fixture(t, [node()]);
    const types = [{ ttl: 1 }, { owner: "" }, { kind: 1 }, { temporary: "false" }, { reclaim: 1 }];
    for (const options of types)
      await assert.rejects(app.withLock("a", options as LockOptions, unreachable), TypeError);
    await assert.rejects(app.withLock("a", 5000 as LockOptions, unreachable), TypeError);
    await assert.rejects(app.withLock("a", unreachable as LockOptions, { maxWaitMs: 0 } as never), TypeError);
    const ranges = [{ ttlMs: 30 }, { ttlMs: 1e9 }, { maxWaitMs: -1 }, { slots: 0 }, { slots: 257 }, { slots: 1.5 }];
    for (const options of ranges) await assert.rejects(app.withLock("a", options, unreachable), RangeError);
    await assert.rejects(app.withLock("a", { signal: AbortSignal.abort("stop") }, unreachable), /^stop$/);
    const { id } = await app.submit(kind);
    await assert.rejects(app.withLock(id, unreachable), { name: "HoldfastError", code: "InvalidArgument" });
  });

  for (const slots of [undefined, 2]) {
    test(`an abort that crosses a grant releases it, with ${slots ?? "no"} slots`, async (t) => {
      const abort = new AbortController();
      const url = await proxy(t, node(), async ({ method, forward }) => {
        const response = await forward();
        if (method !== "AcquireLock") return response;
        assert.match(await response.text(), /"acquired"/);
        abort.abort("stop");
        return undefined;
      });
      const { app, kind: name, warnings } = new Fixture(t, [url]);
      const direct = new Fixture(t, [node()]).app;
      if (slots) await hold(t, direct, name, { slots });
      await assert.rejects(app.withLock(name, { ...longTtl, slots, signal: abort.signal }, unreachable), /^stop$/);
      // On a stalled machine, the release may have moved to the background.
      const maxWaitMs = warnings.includes("failed to release lock; will retry") ? undefined : 0;
      await direct.withLock(name, { slots, maxWaitMs }, () => undefined);
    });
  }

  test("a request that arrives after its wait was aborted gets no lock", async (t) => {
    const delayed = deferred<() => Promise<Response>>();
    const url = await proxy(t, node(), async ({ method, forward }) => {
      if (method !== "AcquireLock") return forward();
      delayed.resolve(forward);
      return undefined;
    });
    const { app, kind: name } = new Fixture(t, [url]);
    const abort = new AbortController();
    const wait = app.withLock(name, { signal: abort.signal }, unreachable);
    const forward = await delayed.promise;
    abort.abort("stop");
    await assert.rejects(wait, /^stop$/);
    assert.match(await (await forward()).text(), /SessionExpired/);
  });

  test("the caller's signal reaches the block, which keeps the lock until it ends", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const abort = new AbortController();
    const { lock, release } = await hold(t, app, name, { signal: abort.signal });
    abort.abort("stop");
    assert.equal(lock.signal.reason, "stop");
    await assert.rejects(app.withLock(name, { maxWaitMs: 100 }, unreachable), LockBusyError);
    await release();
  });

  test("a script stays alive for its wait, releases its lock, and exits", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const { release } = await hold(t, app, name);
    const script = start(t, node(), "return", name, longTtl);
    await queued(app, name, 1);
    await release();
    assert.deepEqual([await script.nextLine(), await script.exited], ["done", [0, null]]);
    assert.equal((await statusOf(app, name))?.holder, undefined);
  });

  test("a waiter whose session has expired opens another, and keeps its incarnation", async (t) => {
    const sessions = new Set<string>();
    const incarnations = new Set<string>();
    const url = await proxy(t, node(), async ({ method, body, forward }) => {
      if (method !== "AcquireLock") return forward();
      const { session, owner } = JSON.parse(body) as { session: { id: string }; owner: { incarnation_id: string } };
      sessions.add(session.id);
      incarnations.add(owner.incarnation_id);
      return forward();
    });
    const { app, kind: name, warnings } = new Fixture(t, [url]);
    const { release } = await hold(t, new Fixture(t, [node()]).app, name);
    const wait = app.withLock(name, () => "done");
    await queued(app, name, 1);
    await call(node(), "CloseSession", { session_id: [...sessions][0] });
    await release();
    assert.equal(await wait, "done");
    // The next wait reuses the new session.
    await app.withLock(name, () => undefined);
    assert.deepEqual([sessions.size, incarnations.size, warnings], [2, 2, []]);
  });

  test("a holder, a waiter and an observer outlast a failover", async (t) => {
    const { nodes, kill, stop } = await serve(3);
    t.after(stop);
    const tiers = await Promise.all(nodes.map((url) => call(url, "DurabilityTier", {})));
    const status = await fetch(`${nodes[0] ?? ""}/api/v1/ListLocks`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: "{}",
    });
    const { leader_id } = JSON.parse(status.headers.get("holdfast-answer") ?? "") as { leader_id: string };
    const leader = tiers.findIndex((tier) => tier.includes(`"node_id":"${leader_id}"`));
    const { app, kind: name } = new Fixture(t, [...nodes.slice(leader), ...nodes.slice(0, leader)]);
    const first = await hold(t, app, name, { owner: "first" });
    const changes = app.observeLocks({ name });
    assert.equal((await changes.next()).value?.[0]?.holder, "first");
    const second = hold(t, app, name, { owner: "second" });
    await queued(app, name, 1);
    kill(leader);
    await first.release();
    const { release } = await second;
    assert.equal((await changes.next()).value?.[0]?.holder, "second");
    await release();
  });

  test("an observer gets the held locks, and then their changes", async (t) => {
    let relist = false;
    const url = await proxy(t, node(), async ({ method, forward }) =>
      relist && method === "AwaitLockChanges" ? Response.json({ locks: [], cursor: "", relist }) : forward(),
    );
    const { app, kind: prefix } = new Fixture(t, [url]);
    const abort = new AbortController();
    const changes = app.observeLocks({ prefix, signal: abort.signal });
    const next = async () => (await changes.next()).value?.map(({ name, holder }) => [name, holder]);
    assert.deepEqual(await next(), []);
    for (relist of [false, true]) {
      const { release } = await hold(t, app, `${prefix}/a`, { owner: "leader" });
      assert.deepEqual(await next(), [[`${prefix}/a`, "leader"]]);
      await release();
      assert.deepEqual(await next(), [[`${prefix}/a`, undefined]]);
    }
    abort.abort("stop");
    await assert.rejects(next(), /^stop$/);
  });
});

// These mostly wait. The load of the others could delay their renewals.
void describe("timeouts of locks", { concurrency: true }, () => {
  test("a holder that is cut off is told before a rival gets the lock, and cannot return normally", async (t) => {
    let cut = false;
    const url = await proxy(t, node(), async ({ forward }) => (cut ? undefined : forward()));
    const { app, kind: name } = new Fixture(t, [url]);
    const { lock, release } = await hold(t, app, name, { ttlMs: 4000 });
    cut = true;
    const reason = await new Fixture(t, [node()]).app.withLock(name, () => lock.signal.reason as unknown);
    cut = false;
    assert.ok(reason instanceof LockLostError);
    assert.match(reason.message, /was not renewed in time/);
    await assert.rejects(release(), (error) => error === reason);
  });

  test("a rejected renewal ends the lock, and the block's error becomes the cause", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const ending = app.withLock(name, { ttlMs: 6000 }, async ({ signal }) => {
      const { lease_token } = JSON.parse(await call(node(), "GetProcessLease", { process_id: name })) as {
        lease_token: string;
      };
      await call(node(), "CompleteProcessLease", { completion: { process_id: name, lease_token } });
      await sleep(60_000, undefined, { signal });
    });
    const error = await ending.catch((error: unknown) => error);
    assert.ok(error instanceof LockLostError);
    assert.doesNotMatch(error.message, /not renewed in time/);
    assert.equal((error.cause as Error).name, "AbortError");
  });

  test("a paused holder learns of the loss from the check, without yielding", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const holder = start(t, node(), "spin", name, { ttlMs: 4000 });
    assert.equal(await holder.nextLine(), "held");
    holder.child.kill("SIGSTOP");
    const { lock } = await hold(t, app, name);
    holder.child.kill("SIGCONT");
    assert.deepEqual([await holder.nextLine(), await holder.exited], ["LockLostError", [0, null]]);
    assert.equal((await statusOf(app, name))?.fencingToken, lock.fencingToken);
  });

  test("a limited wait releases a late grant that it could not renew", async (t) => {
    const url = await proxy(t, node(), async ({ method, forward }) => {
      if (method === "RenewProcessLease") return rejection("NoLeader", "no leader");
      const response = await forward();
      if (method === "AcquireLock") await sleep(2100);
      return response;
    });
    const { app, kind: name } = new Fixture(t, [url]);
    await assert.rejects(app.withLock(name, { ttlMs: 6000, maxWaitMs: 0 }, unreachable), { code: "NoLeader" });
    assert.equal((await statusOf(app, name))?.holder, undefined);
  });

  test("a failed release is repeated in the background, and does not prevent an exit", async (t) => {
    let failing = true;
    const url = await proxy(t, node(), async ({ method, forward }) =>
      failing && method === "CompleteProcessLease" ? rejection("NoLeader", "no leader") : forward(),
    );
    const { app, kind: name, warnings } = new Fixture(t, [url]);
    const script = start(t, url, "return", `${name}-script`, longTtl);
    assert.equal(await app.withLock(name, longTtl, () => "done"), "done");
    assert.deepEqual([warnings, await script.exited], [["failed to release lock; will retry"], [0, null]]);
    failing = false;
    await app.withLock(name, () => undefined);
  });

  test("an unsupported call is not retried", async (t) => {
    const url = await proxy(t, node(), async ({ method, forward }) =>
      method.includes("Lock") ? rejection("Unsupported", "unknown method") : forward(),
    );
    const { app, kind: name } = new Fixture(t, [url]);
    const unsupported = { code: "Unsupported", message: /unknown method/ };
    await assert.rejects(app.withLock(name, unreachable), unsupported);
    await assert.rejects(app.listLocks().next(), unsupported);
    await assert.rejects(app.observeLocks().next(), unsupported);
  });

  test("a limited wait reports an outage as the cluster's error", async (t) => {
    const url = await proxy(t, node(), () => Promise.resolve(rejection("NoLeader", "no leader")));
    const { app, kind: name, warnings } = new Fixture(t, [url]);
    await assert.rejects(app.withLock(name, { maxWaitMs: 0 }, unreachable), { code: "NoLeader" });
    assert.deepEqual(warnings, ["failed to acquire lock; will retry"]);
  });
});

test("a workflow can take a lock only in a step, where skipped time does not end it", async (t) => {
  const cluster = await startCluster({ timeSkipping: true });
  t.after(() => cluster.stop());
  const { app, kind } = new Fixture(t, cluster.nodes);
  await app.withLock("locks/skipped", async (lock) => {
    await cluster.advance({ days: 1 });
    assert.equal((await statusOf(app, "locks/skipped"))?.fencingToken, lock.fencingToken);
  });
  const take = () => app.withLock("locks/workflow", () => "done");
  const job = app.workflow(kind, (run, inStep: boolean) => (inStep ? run.step("take", take) : take()));
  cluster.work(app);
  assert.equal(await app.execute(job, true), "done");
  const { id } = await job.submit(false);
  await eventually(async () => (await app.get(id)).error !== undefined);
  const advice = /cannot use a lock, at .*locks\.test.*: take it inside a step, or give the jobs a serialKey/;
  assert.match((await app.get(id)).error?.message ?? "", advice);
});
