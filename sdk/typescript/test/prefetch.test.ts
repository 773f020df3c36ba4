import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import type { Run } from "holdfast-sdk";
import { deferred, eventually, Fixture, type Proxied, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
/** With so many slots, handlers count as short unless they take a second. */
const concurrency = 50;

interface Poll {
  limit: number;
  wait_ms: number;
  prefetch?: number;
}

type Intercept = (call: Proxied) => Promise<Response | undefined> | undefined;

/** One wave of quick jobs, and then jobs that wait for a gate. Each returns its attempt. */
async function backlog(t: TestContext, intercept?: Intercept, sort = "job") {
  const seen = { polls: [] as Poll[], unstarted: 0, started: 0 };
  const url = await proxy(t, node(), (call) => {
    if (call.method === "PollJobs") seen.polls.push(JSON.parse(call.body) as Poll);
    if (call.method === "FinishJobs") seen.unstarted += call.body.split('"unstarted":true').length - 1;
    return intercept?.(call) ?? call.forward();
  });
  const f = new Fixture(t, [url]);
  const gate = deferred();
  const handler = async (run: Run) => {
    if (++seen.started > concurrency) await (sort === "job" ? gate.promise : run.step("gate", () => gate.promise));
    return run.attempt;
  };
  const job = sort === "job" ? f.app.job(f.kind, handler) : f.app.workflow(f.kind, handler);
  const jobs = await job.submitMany(Array.from({ length: 2 * concurrency + 10 }, () => ({ input: null })));
  const attempts = async () => {
    gate.resolve();
    const direct = new Fixture(t, [node()]).app;
    return Promise.all(jobs.map(({ id }) => direct.result(id)));
  };
  return { f, seen, gate, attempts };
}

void describe("prefetching", () => {
  test("is off by default", async (t) => {
    const { f, seen, attempts } = await backlog(t);
    f.work({ concurrency });
    assert.deepEqual(new Set(await attempts()), new Set([1]));
    assert.ok(seen.polls.every((poll) => poll.prefetch === undefined && poll.limit <= concurrency));
  });

  for (const sort of ["job", "workflow"]) {
    test(`returns a ${sort} without a slot, and its attempt does not count`, async (t) => {
      const { f, seen, attempts } = await backlog(t, undefined, sort);
      f.work({ concurrency, prefetch: true });
      await eventually(() => seen.unstarted > 0 && seen.started >= 2 * concurrency);
      assert.equal(seen.started, 2 * concurrency);
      assert.deepEqual(new Set(await attempts()), new Set([1]));
      assert.ok(seen.polls.every((poll) => poll.prefetch === undefined || poll.wait_ms === 0));
    });

    test(`returns the prefetched ${sort}s of a poll that a drain has abandoned`, async (t) => {
      const leased = deferred<number>();
      const abandon: Intercept = ({ method, body, forward }) => {
        const { limit, prefetch } = method === "PollJobs" ? (JSON.parse(body) as Poll) : { limit: 0, prefetch: 0 };
        if (!prefetch) return undefined;
        return forward().then(async (response) => {
          const { attempts } = (await response.json()) as { attempts: unknown[] };
          leased.resolve(attempts.length - (limit - prefetch));
          return undefined;
        });
      };
      const { f, seen, gate, attempts } = await backlog(t, abandon, sort);
      const stop = f.work({ concurrency, prefetch: true, drainTimeoutMs: 20_000 });
      const prefetched = await leased.promise;
      gate.resolve();
      await stop();
      assert.ok(prefetched > 0);
      // The node itself releases the jobs that have a version, as every workflow has.
      assert.equal(seen.unstarted, sort === "job" ? prefetched : 0);
      f.work({ concurrency });
      assert.equal((await attempts()).length, seen.started);
    });
  }

  test("ends a workflow that is canceled while it waits for a slot", async (t) => {
    const canceled = deferred<string>();
    const cancelLast: Intercept = async ({ body, forward }) => {
      const response = await forward();
      if (!body.includes('"prefetch"')) return response;
      const { attempts } = (await response.clone().json()) as { attempts: { lease: { job_id: string } }[] };
      const id = attempts.at(-1)?.lease.job_id;
      if (id) {
        await f.app.cancel(id);
        canceled.resolve(id);
      }
      return response;
    };
    const { f, seen, gate } = await backlog(t, cancelLast, "workflow");
    f.work({ concurrency, prefetch: true });
    const id = await canceled.promise;
    await eventually(() => seen.unstarted > 0);
    gate.resolve();
    assert.equal((await f.app.wait(id)).state, "cancelled");
  });

  for (const [sort, attempts, expected] of [
    ["job", 3, concurrency + 256],
    ["workflow", 3, concurrency + 256],
    ["job", 1, concurrency],
  ] as const) {
    test(`runs ${expected} ${sort}s of ${attempts} attempts while no result is stored`, async (t) => {
      const storing = deferred();
      const url = await proxy(t, node(), async ({ method, forward }) => {
        if (method === "FinishJobs") await storing.promise;
        return forward();
      });
      const f = new Fixture(t, [url]);
      let ran = 0;
      const handler = () => Promise.resolve(++ran);
      const job = sort === "job" ? f.app.job(f.kind, handler) : f.app.workflow(f.kind, handler);
      const jobs = await job.submitMany(Array.from({ length: expected + 130 }, () => ({ input: null, attempts })));
      const stop = f.work({ concurrency, prefetch: true, drainTimeoutMs: 20_000 });
      await eventually(() => ran >= expected);
      await f.app.get(jobs[0]?.id ?? ""); // gives a worker without a bound the time to exceed it
      assert.equal(ran, expected);
      storing.resolve();
      await stop();
    });
  }
});
