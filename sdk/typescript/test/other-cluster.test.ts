// A client stays with the cluster that has responded first, on all of its threads.
import assert from "node:assert/strict";
import { once } from "node:events";
import { describe, test, type TestContext } from "node:test";
import { LockLostError } from "holdfast-sdk";
import { deferred, eventually, Fixture, proxy, sharedNode } from "./helpers.js";
import { hold, queued, rejection, statusOf } from "./lock-helpers.js";

const own = sharedNode();
const other = sharedNode();
const done = () => "done";

/** An address that can be moved to another node, or to none. */
async function address(t: TestContext, target: string | undefined) {
  const route = { target, url: "", requests: 0 };
  route.url = await proxy(t, "", async ({ method, headers, body }) => {
    route.requests++;
    if (!route.target) throw new Error("the connection is reset");
    const sent = ["content-type", "holdfast-cluster"].flatMap((key) => (headers[key] ? [[key, headers[key]]] : []));
    return fetch(`${route.target}/api/v1/${method}`, { method: "POST", headers: sent as [string, string][], body });
  });
  return route;
}

void describe("with an address of another cluster", { concurrency: true }, () => {
  test("a waiter, an observer and a call outlast an outage of their own cluster", async (t) => {
    const [current, stale] = [await address(t, own()), await address(t, other())];
    const { app, kind: name } = new Fixture(t, [current.url, stale.url]);
    const direct = new Fixture(t, [own()]).app;
    const { release } = await hold(t, direct, name, { owner: "first" });
    const changes = app.observeLocks({ name, signal: t.signal });
    await changes.next();
    const waiter = hold(t, app, name, { owner: "second" });
    await queued(direct, name, 1);

    current.target = undefined;
    const change = changes.next();
    const submitted = app.submit(name);
    await eventually(() => stale.requests > 20);
    current.target = own();
    assert.equal((await direct.get((await submitted).id)).kind, name);
    await queued(direct, name, 1);
    await release();
    const { lock } = await waiter;
    assert.equal((await change).value?.[0]?.fencingToken, lock.fencingToken);
    assert.equal(await statusOf(new Fixture(t, [other()]).app, name), undefined);
  });

  test("a holder whose renewal has failed keeps its lock while its own cluster responds", async (t) => {
    let failures = 0;
    const flaky = await proxy(t, own(), async ({ method, forward }) =>
      method === "RenewProcessLease" && failures++ === 0 ? rejection("NoLeader", "no leader") : forward(),
    );
    const { app, kind: name } = new Fixture(t, [flaky, other()]);
    await app.withLock(name, { ttlMs: 15_000 }, async () => {
      const expiry = async () => Number((await statusOf(app, name))?.expiresAt);
      const first = await expiry();
      await eventually(async () => (await expiry()) > first);
    });
  });

  test("a holder loses its lock if only the other cluster responds", async (t) => {
    const [first, second] = [await address(t, own()), await address(t, undefined)];
    const { app, kind: name } = new Fixture(t, [first.url, second.url]);
    const { lock, release } = await hold(t, app, name, { ttlMs: 15_000 });
    first.target = other();
    await once(lock.signal, "abort");
    assert.match(String(lock.signal.reason), /another cluster has replaced/);
    second.target = other();
    await assert.rejects(release(), LockLostError);
  });

  const firstUses: Record<string, (f: Fixture, t: TestContext) => Promise<unknown>> = {
    call: ({ app }) => app.queues(),
    lock: ({ app, kind }) => app.withLock(kind, done),
    async worker(f, t) {
      const ran = deferred();
      f.app.job(f.kind, () => ran.resolve());
      const stop = f.work();
      await new Fixture(t, [own()]).app.submit(f.kind);
      await ran.promise;
      await stop();
    },
  };
  for (const [use, begin] of Object.entries(firstUses)) {
    test(`only a new client moves there, after a ${use}`, async (t) => {
      const route = await address(t, own());
      const f = new Fixture(t, [route.url]);
      await begin(f, t);
      route.target = other();
      const mismatch = { code: "OtherCluster" };
      await assert.rejects(f.app.submit(f.kind), mismatch);
      assert.equal(await new Fixture(t, [route.url]).app.withLock(f.kind, done), "done");
      await assert.rejects(f.app.withLock(f.kind, done), mismatch);
      f.app.job(`${f.kind}-later`, done);
      await assert.rejects(f.app.work({ signal: t.signal }), mismatch);
    });
  }
});
