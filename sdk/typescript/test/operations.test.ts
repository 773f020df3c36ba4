import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { Holdfast, type JobFilter, PermanentError } from "holdfast-sdk";
import { eventually, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
const hourMs = 3_600_000;
const input = { n: 2n ** 63n };

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const collected = [];
  for await (const item of items) collected.push(item);
  return collected;
}

async function ids(app: Holdfast, filter: JobFilter): Promise<string[]> {
  return (await all(app.jobs(filter))).map(({ id }) => id);
}

/** Returns a job as a list has it. */
async function withoutInput(app: Holdfast, id: string): Promise<object> {
  const job = await app.get(id);
  delete job.input;
  return job;
}

/** Returns a client that loses the first response to each write. */
async function lossy(t: TestContext): Promise<Holdfast> {
  const seen = new Set<string>();
  const url = await proxy(t, node(), async ({ body, response, forward }) => {
    const reply = await forward();
    if (!/"(session|request_id)":/.test(body) || seen.has(body)) return reply;
    seen.add(body);
    response.destroy();
    return undefined;
  });
  t.after(() => assert.notEqual(seen.size, 0));
  return new Holdfast({ nodes: [url], env: {} });
}

/** Runs a job whose second step fails only once. */
async function failed(t: TestContext): Promise<{ f: Fixture; id: string; effects: string[] }> {
  const f = new Fixture(t, [node()]);
  const effects: string[] = [];
  const job = f.app.job(f.kind, async (run, given: unknown) => {
    await run.step("first", () => effects.push("first"));
    await run.step("second", () => {
      if (effects.push("second") === 2) throw new PermanentError("provider_down", "the provider is down");
    });
    return given;
  });
  f.work();
  const { id } = await job.submit(input, { labels: { team: "a" } });
  assert.equal((await f.app.wait(id)).state, "failed");
  return { f, id, effects };
}

test("jobs fetches all pages", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const expected = Array.from({ length: 502 }, (_, i) => `${kind}-${1000 + i}`);
  await app.submitMany(expected.map((id) => ({ kind, id })));
  assert.deepEqual(await ids(app, { kind }), expected);
  assert.deepEqual(await ids(app, { kind, limit: 501 }), expected.slice(0, 501));
  assert.deepEqual((await ids(app, { kind, order: "newest" })).sort(), expected);
  assert.deepEqual(await ids(app, { kind, limit: 0 }), []);
});

test("jobs reports what each job is doing", async (t) => {
  const f = new Fixture(t, [node()]);
  const { app, kind } = f;
  const job = app.job(kind, { backoff: { firstMs: hourMs } }, async (run, phase: string) => {
    if (phase === "backing_off") throw new Error("down");
    await run.waitFor("go");
  });
  const stop = f.work();
  for (const phase of ["waiting", "backing_off"] as const) {
    await job.submit(phase, { id: `${kind}-${phase}` });
    await eventually(async () => (await ids(app, { kind, phase })).length > 0);
  }
  await stop();
  await job.submit("queued", { id: `${kind}-queued` });

  const listed = await all(app.jobs({ kind }));
  const phases = listed.map(({ view }) => view?.phase);
  assert.deepEqual(phases, ["backing_off", "queued", "waiting"]);
  for (const each of listed) assert.deepEqual(each, await withoutInput(app, each.id));
  assert.deepEqual(await ids(app, { kind, stuck: true }), [`${kind}-backing_off`]);
  const queue = (await app.queues()).get(kind);
  assert.deepEqual([queue?.ready, queue?.waiting, queue?.failing], [1, 2, 1]);
});

test("jobs filters finished jobs", async (t) => {
  const { f, id } = await failed(t);
  const { app, kind } = f;
  const earlier = new Date(Date.now() - hourMs);
  const found = await all(app.jobs({ state: "failed", kind, code: "provider_down", order: "finished" }));
  assert.deepEqual(found, [await withoutInput(app, id)]);
  assert.deepEqual(await ids(app, { kind }), []);
  assert.deepEqual(await ids(app, { idPrefix: kind, finishedSince: earlier, roots: true }), [id]);
  assert.deepEqual(await ids(app, { kind, state: "any", submittedUntil: earlier }), []);
  assert.deepEqual(await ids(app, { kind, state: "any", labels: { team: "b" } }), []);
  assert.deepEqual(await ids(app, { kind, state: "any", handlerVersion: 0 }), [id]);
  assert.deepEqual(await ids(app, { kind, state: "any", handlerVersion: 1 }), []);
});

test("jobs rejects a bad filter", async (t) => {
  const { app } = new Fixture(t, [node()]);
  const cases: [object, RegExp][] = [
    [{ kind: "" }, /must not be empty/],
    [{ status: "failed" }, /no option "status"/],
    [{ state: "queued" }, /state must be one of/],
    [{ limit: -1 }, /limit must be/],
    [{ handlerVersion: NaN }, /handlerVersion must be/],
    [{ labels: { team: undefined } }, /must not be undefined/],
    [{ submittedSince: new Date(NaN) }, /valid Date/],
  ];
  for (const [filter, message] of cases) await assert.rejects(ids(app, filter), message);
});

for (const [name, repair, rerun] of [
  ["continueJob", (app, id) => app.continueJob(id, { reason: "it is back" }), ["second"]],
  ["continueJob from a step", (app, id) => app.continueJob(id, { fromStep: "first" }), ["first", "second"]],
  ["restart", (app, id) => app.restart(id), ["first", "second"]],
] satisfies [string, (app: Holdfast, id: string) => Promise<unknown>, string[]][]) {
  test(`${name} resumes a job once`, async (t) => {
    const { id, effects } = await failed(t);
    const app = await lossy(t);
    assert.equal((await repair(app, id)).id, id);
    assert.deepEqual(await app.result(id), input);
    assert.deepEqual(effects.slice(2), rerun);
    await assert.rejects(app.continueJob(id), { code: "InvalidArgument" });
  });
}

test("force is sent only if it is true", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const sent: unknown[] = [];
  const url = await proxy(t, node(), ({ method, body, forward }) => {
    if (method === "ContinueProcess") sent.push((JSON.parse(body) as { how: { force?: boolean } }).how.force);
    return forward();
  });
  const client = new Holdfast({ nodes: [url], env: {} });
  const { id } = await app.submit(kind, null);
  for (const repair of ["continueJob", "restart"] as const) {
    for (const force of [false, true]) {
      await app.cancel(id);
      await client[repair](id, { force });
    }
  }
  assert.deepEqual(sent, [undefined, true, undefined, true]);
  await assert.rejects(client.continueJob(id, { force: "false" } as never), /force must be true or false/);
});

test("continueJob waits while the job is busy", async (t) => {
  const { f, id } = await failed(t);
  let tries = 0;
  const url = await proxy(t, node(), async ({ method, forward }) => {
    if (method !== "ContinueProcess" || ++tries > 2) return forward();
    return Response.json({ code: "Busy", message: "from the proxy", definite: true }, { status: 409 });
  });
  await new Holdfast({ nodes: [url], env: {} }).continueJob(id);
  assert.deepEqual([tries, await f.app.result(id)], [3, input]);
});

test("retry copies a finished step only if asked", async (t) => {
  const { f, id } = await failed(t);
  const app = await lossy(t);
  await assert.rejects(f.app.retry(id), /the finished step "first"/);
  const copy = await app.retry(id, { again: true });
  assert.ok(copy.id.startsWith(`${id}-retry-`));
  assert.deepEqual([copy.labels, copy.duplicate], [{ team: "a" }, false]);
  assert.deepEqual(await app.result(copy.id), input);
  const repeat = await app.retry(id);
  assert.deepEqual([repeat.id, repeat.duplicate], [copy.id, true]);
  const others = [await app.retry(id, { again: true }), await app.retry(copy.id, { again: true })];
  const expected = [id, copy.id, ...others.map((job) => job.id)].sort();
  assert.deepEqual(await ids(app, { kind: f.kind, state: "any" }), expected);
});

test("retry returns the continued original", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const { id } = await app.submit(kind, null);
  await app.cancel(id);
  const copy = await app.retry(id);
  await app.cancel(copy.id);
  await app.continueJob(id);
  const retried = await app.retry(copy.id, { includeOnce: true, reason: "once more" });
  assert.deepEqual([retried.id, retried.duplicate], [id, true]);
});

test("retry does not copy a completed job", async (t) => {
  const { f, id } = await failed(t);
  await f.app.continueJob(id);
  await f.app.result(id);
  const stale = await f.app.retry(id);
  assert.deepEqual([stale.id, stale.state, stale.duplicate], [id, "completed", true]);
});

test("retry keeps a large input and a delay, which a second retry ends", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const large = "x".repeat(2 << 20);
  const { id } = await app.submit(kind, large, { notBefore: { afterMs: hourMs } });
  await app.cancel(id);
  await app.cancel((await app.retry(id)).id);
  const copy = await app.get((await app.retry(`${id}-retry-1`)).id);
  assert.deepEqual([copy.id, copy.view?.phase, copy.input === large], [`${id}-retry-2`, "waiting", true]);
  assert.equal((await app.retry(copy.id)).id, copy.id);
  assert.deepEqual(await ids(app, { kind, phase: "queued" }), [copy.id]);
});

test("retry rejects a child that its parent would not read", async (t) => {
  const f = new Fixture(t, [node()]);
  const child = f.app.job(`${f.kind}-child`, () => {
    throw new PermanentError("no");
  });
  const parent = f.app.job(f.kind, (run) => run.spawn("child", child, null));
  f.work();
  await f.app.wait((await parent.submit(null)).id);
  const [id = ""] = await ids(f.app, { kind: child.kind, state: "failed" });
  await assert.rejects(f.app.retry(id), /continue the parent/);
  assert.ok((await f.app.retry(id, { again: true })).id.startsWith(`${id}-retry-`));
});

test("limits.set keeps a concurrent change", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const rate = { count: 7, perMs: hourMs };
  const url = await proxy(t, node(), async ({ method, forward }) => {
    if (method === "SetLimit") await app.limits.set(kind, { rate });
    return forward();
  });
  await new Holdfast({ nodes: [url], env: {} }).limits.set(kind, { concurrency: 3 });
  const status = await app.limits.get(kind);
  await app.limits.remove(kind);
  assert.deepEqual([status?.concurrency, status?.rate], [3, rate]);
});

test("limits.set changes only the limits that it names", async (t) => {
  const { limits } = await lossy(t);
  const rate = { count: 600, perMs: 60_000 };
  await limits.set("customer/", { each: true, concurrency: 3, rate });
  await limits.set("customer/ann", { concurrency: 0, unitRates: { tokens: rate }, pausableBy: ["a"], bytes: 4096 });
  const status = await limits.get("customer/ann");
  assert.deepEqual([status?.concurrency, status?.rate], [0, rate]);
  assert.deepEqual([status?.unitRates, status?.pausableBy], [{ tokens: rate }, ["a"]]);
  await limits.set("customer/ann", { rate: null, unitRates: null });
  assert.deepEqual(await limits.get("customer/ann"), { ...status, rate: undefined, unitRates: {} });
  await limits.set("customer/ann", { concurrency: null, bytes: null });
  const cleared = await limits.get("customer/ann");
  assert.deepEqual([cleared?.concurrency, cleared?.bytes], [undefined, undefined]);
  await limits.remove("customer/ann");
  const keys = (await all(limits.list())).map(({ key }) => key);
  assert.deepEqual(keys, ["customer/"]);
  await limits.remove("customer/", { each: true });
  assert.equal(await limits.get("customer/", { each: true }), undefined);
});

test("a paused key throttles its jobs", async (t) => {
  const { app, kind } = new Fixture(t, [node()]);
  const key = `kind/${kind}`;
  await app.limits.pause(key, { reason: "maintenance" });
  const { id } = await app.submit(kind);
  const status = await app.limits.get(key);
  assert.deepEqual([status?.paused?.reason, status?.throttled], ["maintenance", 1]);
  assert.deepEqual(await all(app.limits.list(key)), [status]);
  await app.limits.resume(key);
  assert.equal((await app.get(id)).view?.phase, "queued");
});

test("limits.set rejects a bad limit", async (t) => {
  const { app } = new Fixture(t, [node()]);
  const cases: [string, object, RegExp][] = [
    ["customer/", {}, /each: true/],
    ["customer/*", { each: true }, /looks like a prefix/],
    ["k", { concurency: 1 }, /no option "concurency"/],
    ["k", { concurrency: 1.5 }, /whole number/],
    ["k", { rate: 600 }, /must be an object/],
    ["k", { rate: { count: 600, perMs: 0 } }, /rate.perMs must be/],
  ];
  for (const [key, options, message] of cases) await assert.rejects(app.limits.set(key, options), message);
});

test("a schedule is paused, and triggered once", async (t) => {
  const f = new Fixture(t, [node()]);
  const app = await lossy(t);
  const status = async () => (await all(app.schedules.list()))[0];
  f.app.job(f.kind, (_run, day: string) => day).schedule("report", "@yearly", "today");
  f.work();
  await eventually(async () => (await status())?.cron[0] === "@yearly");
  await app.schedules.pause("report", { reason: "month end" });
  const { id } = await app.schedules.run("report");
  assert.equal(await app.result(id), "today");
  assert.deepEqual(await ids(app, { kind: f.kind, state: "any" }), [id]);
  const paused = await status();
  assert.deepEqual([paused?.paused?.reason, paused?.lastJobId], ["month end", id]);
  await app.schedules.resume("report");
  assert.equal((await status())?.paused, undefined);
});

test("a repair rejects an option that it would otherwise ignore", async () => {
  const app = new Holdfast({ nodes: [node()], env: {} });
  // Without its step, this restart would run the whole job again.
  await assert.rejects(app.restart("job", { fromStep: "pay" } as never), /restart has no option "fromStep"/);
  await assert.rejects(app.continueJob("job", { from: "pay" } as never), /continueJob has no option "from"/);
  await assert.rejects(app.retry("job", { fromStep: "a" } as never), /retry has no option "fromStep"/);
  await assert.rejects(app.retry("job", { again: "false" } as never), /again must be true or false/);
});
