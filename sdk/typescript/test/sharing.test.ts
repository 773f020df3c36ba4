import assert from "node:assert/strict";
import { once } from "node:events";
import { test, type TestContext } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { type HoldfastError, JobFailedError, PermanentError } from "holdfast-sdk";
import { z } from "zod";
import { codeOf, deferred, eventually, Fixture, type Proxied, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();

interface Body {
  jobs?: { id: string }[];
  job_ids?: string[];
  independent?: boolean;
  wait_ms?: number;
}

type Intercept = (call: Proxied, body: Body) => Promise<Response | undefined> | Response | undefined;

/** Returns a client behind a proxy, which lists each request as its method and its number of jobs. */
async function observed(t: TestContext, intercept?: Intercept) {
  const requests: string[] = [];
  const url = await proxy(t, node(), async (call) => {
    const body = JSON.parse(call.body) as Body;
    requests.push(`${call.method} ${(body.jobs ?? body.job_ids)?.length ?? 1}`);
    return intercept?.(call, body) ?? call.forward();
  });
  const { app, kind } = new Fixture(t, [url]);
  return { app, kind, requests, direct: new Fixture(t, [node()]) };
}

function times<T>(length: number, call: (i: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length }, (_, i) => call(i)));
}

function rejection(code: string, message: string): Response {
  return Response.json({ code, message, definite: true }, { status: 400 });
}

function detailsOf(error: unknown): object {
  const { code, message, definite } = error as HoldfastError;
  return { code, message, definite };
}

test("concurrent submits share a request, and each has the outcome of a lone one", async (t) => {
  const { app, kind, requests } = await observed(t);
  await app.submit(kind, 1, { id: kind });
  const conflict = () => app.submit(kind, 2, { id: kind }).catch(detailsOf);
  const invalid = () => app.submit(kind, 3, { priority: 99 }).catch(detailsOf);
  const alone = [await conflict(), await invalid()];
  requests.length = 0;
  const [first, job, second] = await Promise.all([conflict(), app.submit(kind, 4), invalid()]);
  assert.deepEqual(requests, ["SubmitJobs 3"]);
  assert.deepEqual([first, second], alone);
  assert.equal((await app.get(job.id)).input, 4);
});

test("a job that makes the whole request invalid fails only its caller", async (t) => {
  const { app, kind, requests } = await observed(t);
  const malformed = app.submit(kind, 1, { priority: "high" as never }).catch(codeOf);
  assert.equal((await app.submit(kind)).state, "running");
  assert.equal(await malformed, "InvalidArgument");
  await times(2, () => app.submit(kind));
  assert.equal(requests.at(-1), "SubmitJobs 2");
});

test("an aborted submit is not sent, a debounced one goes alone, and fake timers stop neither", async (t) => {
  const { app, kind, requests } = await observed(t);
  t.mock.timers.enable({ apis: ["setImmediate"] });
  const controller = new AbortController();
  const aborted = app.submit(kind, 1, { id: kind, signal: controller.signal });
  const others = [times(2, () => app.submit(kind)), app.submit(kind, 2, { debounce: { key: "k", periodMs: 1000 } })];
  t.mock.timers.reset();
  controller.abort(new Error("given up"));
  await assert.rejects(aborted, /given up/);
  await Promise.all(others);
  assert.deepEqual(requests.sort(), ["SubmitJobs 1", "SubmitJobs 2"]);
  await assert.rejects(app.get(kind), { code: "NotFound" });
});

for (const status of [403, 502]) {
  test(`a rejection is indefinite after a shared request has ended with ${status}`, async (t) => {
    let tries = 0;
    const { app, kind } = await observed(t, () =>
      tries++ === 0 ? new Response("proxy", { status }) : rejection("PermissionDenied", "no"),
    );
    await times(2, () => assert.rejects(app.submit(kind), { code: "PermissionDenied", definite: false }));
  });
}

test("submits overtake slow requests, up to a limit", { timeout: 60_000 }, async (t) => {
  let now = 0;
  t.mock.method(performance, "now", () => now);
  const pausesMs = [0, 0, 10, ...Array<number>(16).fill(11)];
  while (!t.signal.aborted) {
    const proceed = deferred();
    const { app, kind, requests } = await observed(t, ({ forward }) => proceed.promise.then(forward));
    const submits = [];
    const startedAt = process.uptime();
    for (const ms of pausesMs) {
      now += ms;
      submits.push(app.submit(kind));
      await nextTurn();
      await nextTurn();
    }
    // On a busy machine, the real timers of stalled requests may have freed their slots.
    const undisturbed = process.uptime() - startedAt < 0.09;
    proceed.resolve();
    await Promise.all(submits);
    if (!undisturbed) continue;
    // The third submit waits for the fourth, and the last two for a free slot.
    assert.deepEqual(requests.sort(), [...Array<string>(15).fill("SubmitJobs 1"), "SubmitJobs 2", "SubmitJobs 2"]);
    return;
  }
});

test("stalled submits do not block later ones", async (t) => {
  t.mock.method(performance, "now", () => 0); // no request looks slow, so only a stall frees a slot
  const proceed = deferred();
  let arrived = deferred();
  const { app, kind, requests } = await observed(t, ({ forward }, { independent }) => {
    arrived.resolve();
    return independent ? undefined : proceed.promise.then(forward);
  });
  const stalled = [];
  for (let i = 0; i < 2; i++) {
    arrived = deferred();
    stalled.push(app.submit(kind));
    await arrived.promise;
  }
  await times(3, () => app.submit(kind));
  proceed.resolve();
  await Promise.all(stalled);
  assert.deepEqual(requests, ["SubmitJobs 1", "SubmitJobs 1", "SubmitJobs 3"]);
});

test("concurrent executes share requests of a limited size, and get their own results", async (t) => {
  const { app, kind, requests, direct } = await observed(t);
  direct.app.job(kind, (_run, n: number) => n);
  const awaited = times(70, async (i) => assert.equal(await app.execute(kind, i), i));
  await eventually(() => requests.length >= 3);
  assert.deepEqual(requests.toSorted(), ["AwaitJobs 6", "AwaitJobs 64", "SubmitJobs 70"]);
  direct.work();
  await awaited;
});

test("repeated submits get their results, even if one response cannot hold them", async (t) => {
  const { app, kind, requests, direct } = await observed(t);
  const resultOf = (n: number) => String(n).repeat(900_000);
  direct.app.job(kind, (_run, n: number) => resultOf(n));
  direct.work();
  await times(6, (i) => direct.app.execute(kind, i, { id: `${kind}-${i}` }));
  const jobs = await times(6, (i) => app.submit(kind, i, { id: `${kind}-${i}` }));
  assert.ok(jobs.every(({ result }, i) => result === resultOf(i)));
  assert.deepEqual(requests.slice(0, 2), ["SubmitJobs 6", "AwaitJob 1"]);
});

test("the error or abort of one await affects no other", async (t) => {
  const controller = new AbortController();
  const { app, kind, requests, direct } = await observed(t, ({ forward }) => {
    controller.abort(new Error("given up"));
    return forward();
  });
  const { id } = await direct.app.submit(kind);
  const waits = times(2, () => app.wait(id));
  await Promise.all([
    assert.rejects(app.wait(id, { signal: controller.signal }), /given up/),
    assert.rejects(app.wait("missing"), { code: "NotFound", definite: true }),
  ]);
  await direct.app.cancel(id);
  const [first, second] = await waits;
  assert.equal(first?.state, "cancelled");
  assert.notEqual(first.labels, second?.labels);
  assert.deepEqual(requests, ["AwaitJobs 4", "AwaitJobs 2"]);
});

test("a poll without callers is aborted", { timeout: 20_000 }, async (t) => {
  const controller = new AbortController();
  const closed = deferred();
  const { app } = await observed(t, async ({ response }) => {
    controller.abort();
    await once(response, "close");
    closed.resolve();
    return undefined;
  });
  await times(2, () => assert.rejects(app.wait("any", { signal: controller.signal }), { name: "AbortError" }));
  await closed.promise;
});

test("calls go alone after a shared request has been rejected", async (t) => {
  const { app, kind, requests } = await observed(t, ({ method }, { independent }) => {
    if (method === "AwaitJobs") return rejection("Unsupported", "unknown method");
    return independent ? new Response("Forbidden", { status: 403 }) : undefined;
  });
  for (let round = 0; round < 2; round++) {
    await times(2, () => app.submit(kind));
    await times(2, () => assert.rejects(app.wait("missing"), { code: "NotFound", definite: true }));
  }
  const shared = requests.filter((request) => request.endsWith("2"));
  assert.deepEqual(shared, ["SubmitJobs 2", "AwaitJobs 2"]);
});

test("execute applies a definition, and takes one request for a job that has finished in time", async (t) => {
  const { app, kind, requests, direct } = await observed(t);
  const options = { input: z.number(), result: z.coerce.date(), labels: { team: "a" } };
  const job = direct.app.job(kind, options, (_run, ms) => {
    if (ms < 0) throw new PermanentError("negative");
    return new Date(ms);
  });
  direct.work();
  await assert.rejects(direct.app.execute(job, -1), JobFailedError);
  await direct.app.execute(job, 5, { id: kind });
  assert.deepEqual((await direct.app.get(kind)).labels, options.labels);
  await assert.rejects(app.execute(job, "text" as never), /number/);
  assert.equal((await app.execute(job, 5, { id: kind })).getTime(), 5);
  assert.deepEqual(requests, ["SubmitJobs 1"]);
});

test("execute retries with its ID and without a wait, and never after the acknowledgement", async (t) => {
  const submits: Body[] = [];
  const { app, kind } = await observed(t, ({ method }, body) => {
    if (method === "AwaitJob") return rejection("NotFound", "deleted");
    submits.push(body);
    return submits.length === 1 ? new Response("down", { status: 502 }) : undefined;
  });
  await assert.rejects(app.execute(kind), { code: "NotFound", definite: false });
  const jobs = submits[0]?.jobs;
  assert.ok(jobs?.[0]?.id);
  assert.deepEqual(submits, [{ jobs, wait_ms: 1000 }, { jobs }]);
});

test("execute awaits the job into which it was merged", async (t) => {
  const { app, kind, direct } = await observed(t, ({ method, forward }) =>
    method === "AwaitJob" ? direct.app.cancel(kind).then(forward) : undefined,
  );
  const unique = { key: "k" };
  await app.submit(kind, 1, { id: kind, unique });
  await assert.rejects(app.execute(kind, 2, { unique }), (error: JobFailedError) => error.job.id === kind);
});

test("polls end on whole seconds", async (t) => {
  const waits: unknown[] = [];
  const { app, kind } = await observed(t, (_, body) => void waits.push(body.wait_ms));
  t.mock.method(performance, "now", () => 7250);
  await assert.rejects(app.wait(kind), { code: "NotFound" });
  assert.deepEqual(waits, [24_750]);
});
