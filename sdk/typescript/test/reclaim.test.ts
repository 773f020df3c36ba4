import assert from "node:assert/strict";
import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { describe, test, type TestContext } from "node:test";
import { LockBusyError } from "holdfast-sdk";
import type { Liveness, Machine } from "../src/runtime/liveness.js";
import { eventually, Fixture, proxy, sharedNode, temporaryDirectory } from "./helpers.js";
import { hold, queued, rejection, start } from "./lock-helpers.js";

const { isDead, ownLiveness } = (await import(
  new URL("../../dist/runtime/liveness.js", import.meta.url).href
)) as typeof import("../src/runtime/liveness.js");

interface Host {
  files: Record<string, string | null>;
  links: Record<string, string | null>;
  machine: string;
  pid: number;
  kernel_pids: number[];
}

type Case = Partial<Host> & { name: string };

const vectorsFile = new URL("../../../../client/liveness/testdata/vectors.json", import.meta.url);
const vectors = JSON.parse(readFileSync(vectorsFile, "utf8")) as {
  base: Host;
  identities: (Case & { self: Liveness })[];
  verdicts: (Case & { holder: Liveness; claimant: Liveness; verdict: string })[];
};

const node = sharedNode();
/** No test can wait for such a lease to expire. */
const reclaiming = { reclaim: true, ttlMs: 600_000 };

async function machineOf(t: TestContext, changes: Case): Promise<Machine> {
  const root = await temporaryDirectory(t);
  const create = (sort: "files" | "links", write: (path: string, content: string) => void) => {
    for (const [path, content] of Object.entries({ ...vectors.base[sort], ...changes[sort] })) {
      if (content === null) continue;
      mkdirSync(dirname(join(root, path)), { recursive: true });
      write(join(root, path), content);
    }
  };
  create("files", writeFileSync);
  create("links", (path, target) => symlinkSync(target, path));
  const { machine, pid, kernel_pids } = { ...vectors.base, ...changes };
  return { root, name: machine, pid, isGone: (other) => !kernel_pids.includes(other) };
}

test("identities and verdicts match the vectors of every language", async (t) => {
  assert.ok(vectors.identities.length > 0 && vectors.verdicts.length > 0);
  for (const each of vectors.identities)
    assert.deepEqual(ownLiveness(await machineOf(t, each)) ?? { kind: "opaque" }, each.self, each.name);
  for (const each of vectors.verdicts)
    assert.equal(isDead(each.holder, each.claimant, await machineOf(t, each)), each.verdict === "dead", each.name);
});

void describe("reclaim", { concurrency: true, skip: process.platform !== "linux" }, () => {
  for (const slots of [undefined, 2]) {
    test(`a waiter takes the lock of a killed holder, with ${slots ?? "no"} slots`, async (t) => {
      const { app, kind: name } = new Fixture(t, [node()]);
      // The lease of this live neighbor expires first, so it is the one that the leader reports.
      if (slots) await hold(t, app, name, { ...reclaiming, slots });
      const holder = start(t, node(), "spin", name, { ...reclaiming, slots });
      assert.equal(await holder.nextLine(), "held");
      let taken = false;
      const wait = app.withLock(name, { ...reclaiming, slots }, () => (taken = true));
      await queued(app, slots ? `${name}/slot-1` : name, 1);
      await assert.rejects(app.withLock(name, { ...reclaiming, slots, maxWaitMs: 0 }, assert.ok), LockBusyError);
      assert.ok(!taken);
      await holder.kill();
      assert.ok(await wait);
    });
  }

  test("a restarted process takes its lock at once, but not from another machine or without the option", async (t) => {
    const { app, kind: name } = new Fixture(t, [node()]);
    const holder = start(t, node(), "spin", name, reclaiming);
    assert.equal(await holder.nextLine(), "held");
    await holder.kill();
    const once = { ...reclaiming, maxWaitMs: 0 };
    assert.equal(await start(t, node(), "return", name, once, { HOLDFAST_MACHINE: name }).nextLine(), "LockBusyError");
    await assert.rejects(app.withLock(name, { maxWaitMs: 0 }, assert.ok), LockBusyError);
    assert.equal(await start(t, node(), "return", name, once).nextLine(), "done");
  });

  test("a restarted worker resumes its job at once, and leaves a live worker alone", async (t) => {
    const { app, kind } = new Fixture(t, [node()]);
    const env = { HOLDFAST_MACHINE: kind };
    const { id } = await app.submit(kind);
    const first = start(t, node(), "work", kind, reclaiming, env);
    assert.equal(await first.nextLine(), "started");
    await first.kill();
    const second = start(t, node(), "work", kind, reclaiming, env);
    assert.equal(await second.nextLine(), "started");

    const responses: { holders: Liveness[]; reclaimed: number }[] = [];
    const url = await proxy(t, node(), async ({ method, forward }) => {
      if (method === "ReclaimJobs" && responses.length > 0) await second.exited;
      const response = await forward();
      if (method === "ReclaimJobs") responses.push((await response.clone().json()) as (typeof responses)[0]);
      return response;
    });
    const third = start(t, url, "work", kind, reclaiming, env);
    await eventually(() => responses.length > 0);
    assert.deepEqual([responses[0]?.holders.map(({ pid }) => pid), responses[0]?.reclaimed], [[second.child.pid], 0]);
    // The second sweep, which the proxy delays, finds a holder that has died since.
    await second.kill();
    assert.equal(await third.nextLine(), "started");
    assert.equal((await app.get(id)).state, "running");
  });

  test("a worker warns and proceeds if its sweep is rejected", async (t) => {
    const url = await proxy(t, node(), async ({ method, forward }) =>
      method === "ReclaimJobs" ? rejection("Unsupported", "unknown method") : forward(),
    );
    const f = new Fixture(t, [url]);
    const job = f.app.job(f.kind, () => "done");
    f.work({ reclaim: true });
    assert.equal(await f.app.execute(job, null), "done");
    await eventually(() => f.warnings.length > 0);
    assert.deepEqual(f.warnings, ["ReclaimJobs failed; will retry"]);
  });

  test("a worker without the option sends no liveness", async (t) => {
    const sent: string[] = [];
    const url = await proxy(t, node(), ({ method, body, forward }) => {
      sent.push(method, body);
      return forward();
    });
    const f = new Fixture(t, [url]);
    const job = f.app.job(f.kind, () => "done");
    await assert.rejects(f.app.work({ reclaim: "false" as never }), TypeError);
    f.work();
    await f.app.execute(job, null);
    assert.doesNotMatch(sent.join(), /liveness|ReclaimJobs/);
  });
});
