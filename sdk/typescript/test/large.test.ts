import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { deferred, eventually, Fixture, proxy, serve, type Served, suspended } from "./helpers.js";

let cluster: Served;
before(async () => {
  cluster = await serve(1);
});
after(() => cluster.stop());

const node = () => cluster.nodes[0] ?? "";
const large = (letter: string, bytes = 1_100_000) => letter.repeat(bytes);

test("inputs and results of 5 MB pass through jobs, steps, children and a replay", async (t) => {
  const calls: string[] = [];
  const f = new Fixture(t, [await proxy(t, node(), ({ method, forward }) => (calls.push(method), forward()))]);
  const input = { text: large("é\n", 1_250_000), id: 2n ** 63n };
  let runs = 0;
  const child = f.app.job(`${f.kind}2`, (_run, text: string) => `${text}c`);
  const job = f.app.job(f.kind, async (run, { text }: typeof input) => {
    const stepped = await run.step("s", () => (runs++, `${text}s`));
    const result = await run.spawn("child", child, stepped);
    await run.waitFor("go");
    return `${result}${stepped.slice(-1)}`;
  });
  f.work();
  const { id } = await job.submit(input);
  await eventually(() => calls.includes("FinishJobs"));
  await suspended(node(), id);
  await f.app.signal(id, "go");
  assert.ok((await job.result(id)) === `${input.text}scs`);
  assert.deepEqual([runs, calls.filter((method) => method === "UploadValue").length, f.warnings], [1, 5, []]);
  const stored = (await f.app.get(id)).input as typeof input;
  assert.ok(stored.text === input.text && stored.id === input.id);
  assert.equal((await job.submit(input, { id })).state, "completed");
});

test("an upload is used before the next one begins, so that a batch cannot fill the upload quota", async (t) => {
  const calls: string[] = [];
  const f = new Fixture(t, [await proxy(t, node(), ({ method, forward }) => (calls.push(method), forward()))]);
  const child = f.app.job(`${f.kind}2`, (_run, text: string) => text.length);
  const job = f.app.job(f.kind, async (run) => {
    await run.all(["a", "b", "c"].map((name) => run.spawn(name, child, large(name))));
  });
  await f.app.submitMany(["a", "b"].map((letter) => ({ kind: "unhandled", input: large(letter) })));
  const { id } = await job.submit(undefined);
  f.work();
  await job.result(id);
  const order = calls.filter((method) => ["BeginUpload", "SubmitJobs", "AdvanceJobs"].includes(method));
  assert.doesNotMatch(order.join(), /BeginUpload,BeginUpload/);
});

test("values around 1 MiB work, inline or not", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, text: string) => {
    const stepped = await run.step("s", () => text);
    if (run.attempt === 1) throw new Error("replay it");
    return stepped;
  });
  f.work();
  for (const text of [large("x", 2 ** 20 - 2), large("x", 2 ** 20 - 1)]) {
    assert.ok((await job.result((await job.submit(text, { backoff: { firstMs: 1 } })).id)) === text);
  }
});

test("a slow transfer changes neither the order of outcomes nor when the job is suspended", async (t) => {
  const slow = await proxy(t, node(), async ({ method, forward }) => {
    if (["UploadValue", "ReadValue", "WriteStreams"].includes(method)) await sleep(200);
    return forward();
  });
  const f = new Fixture(t, [slow]);
  const winners: unknown[] = [];
  const job = f.app.job(f.kind, async (run) => {
    const first = deferred();
    const work = async () => {
      const steps = [run.step("large", () => large("x")), run.step("small", () => first.promise)] as const;
      void steps[0].then(() => first.resolve());
      winners.push((await Promise.race(steps))?.length);
      await Promise.all(steps);
      await run.stream("out").write("text");
    };
    await Promise.all([work(), run.waitFor("go")]);
    // This attempt downloads the value while its only other branch waits.
    await run.waitFor("again");
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.signal(id, "go");
  await eventually(() => winners.length === 2);
  await suspended(node(), id);
  await f.app.signal(id, "again");
  await job.result(id);
  assert.deepEqual([winners, f.warnings], [Array(3).fill(1_100_000), []]);
});

test("a download is not mistaken for a wait", async (t) => {
  const slow = await proxy(t, node(), async ({ method, forward }) => {
    if (method === "ReadValue") await sleep(200);
    return forward();
  });
  const f = new Fixture(t, [slow]);
  const job = f.app.job(f.kind, { backoff: { firstMs: 1 } }, async (run) => {
    void run.waitFor("never");
    await run.step("large", () => large("x"));
    if (run.attempt === 1) throw new Error("replay it");
    return run.attempt;
  });
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), 2);
});
