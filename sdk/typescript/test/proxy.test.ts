import assert from "node:assert/strict";
import { describe, test, type TestContext } from "node:test";
import { type Run, Transcript } from "holdfast-sdk";
import { deferred, eventually, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
const limit = 3000;
const lost = "[text lost: a proxy rejected it]";
const range = (length: number) => Array.from({ length }, (_, i) => i);

/** Returns an application behind a proxy that limits request bodies. */
async function limited(t: TestContext, seen?: (method: string, body: string) => void): Promise<Fixture> {
  const url = await proxy(t, node(), async ({ method, body, forward }) => {
    if (Buffer.byteLength(body) > limit) return new Response("{ not JSON", { status: 413 });
    seen?.(method, body);
    return forward();
  });
  return new Fixture(t, [url]);
}

async function textOf({ app }: Fixture, id: string): Promise<string> {
  const transcript = new Transcript();
  for await (const chunk of app.follow(id, "out")) transcript.add(chunk);
  return transcript.toString();
}

// On a busy machine, starting all the workers at once blocks the event loop until a node closes new connections.
void describe("a proxy's 413", { concurrency: 4 }, () => {
  test("splits a submission, and is a definite error for a lone request", async (t) => {
    const { app, kind } = await limited(t);
    const jobs = await app.submitMany(range(50).map((i) => ({ kind, id: `${kind}-${i}`, input: "x".repeat(200) })));
    assert.deepEqual(
      jobs.map(({ id }) => id),
      range(50).map((i) => `${kind}-${i}`),
    );
    const tooLarge = { code: "TooLarge", definite: true, message: /request of \d+ bytes.* 2 MiB/ };
    await assert.rejects(app.submit(kind, "x".repeat(limit)), tooLarge);
    await assert.rejects(app.signal(`${kind}-0`, "go", "x".repeat(limit)), tooLarge);
    await assert.rejects(app.submit(kind, "x".repeat(1 << 20)), { ...tooLarge, message: /64 MiB/ });
  });

  test("splits the records and the trace of an attempt, which still replays", async (t) => {
    const f = await limited(t);
    let runs = 0;
    const job = f.app.job(f.kind, { version: 1 }, async (run) => {
      const steps = range(40).map((i) => run.step(`step ${i}`, () => (runs++, `${i}`.repeat(100))));
      const [texts] = await Promise.all([Promise.all(steps), run.sleep("pause", 1)]);
      if (run.attempt === 1) throw new Error("replay");
      return texts.map((text) => text.slice(-1)).join("");
    });
    f.work();
    const { id } = await job.submit(null, { backoff: { firstMs: 1 } });
    assert.deepEqual([await job.result(id), runs], ["0123456789".repeat(4), 40]);
  });

  const large = "x".repeat(limit);
  const handlers: Record<string, (run: Run) => unknown> = {
    "a step's result": (run) => run.step("page", () => large).catch(() => "swallowed"),
    "an upload": (run) => run.step("page", () => "x".repeat(1 << 20)),
    "a child's input": (run) => run.spawn("child", "unhandled", large),
    "the handler's result": () => large,
    "a long error": () => Promise.reject(new Error(large)),
  };
  for (const [what, handler] of Object.entries(handlers)) {
    test(`is a counted failure for ${what}`, async (t) => {
      const f = await limited(t);
      const job = f.app.job(f.kind, { attempts: 2, backoff: { firstMs: 1 } }, handler);
      f.work();
      const { state, error, attempts } = await f.app.wait((await job.submit(null)).id);
      assert.deepEqual([state, attempts], ["failed", 2]);
      assert.match(`${error?.code ?? ""} ${error?.message ?? ""}`, /request_too_large.* \d+ bytes.* MiB/);
    });
  }

  test("does not cost the steps beside the large one their results", async (t) => {
    const f = await limited(t);
    let runs = 0;
    const job = f.app.job(f.kind, { attempts: 2, backoff: { firstMs: 1 } }, (run) =>
      Promise.all([run.step("before", () => runs++), run.step("page", () => large), run.step("after", () => runs++)]),
    );
    f.work();
    assert.deepEqual([(await f.app.wait((await job.submit(null)).id)).attempts, runs], [2, 2]);
  });

  test("splits the text of a stream", async (t) => {
    const f = await limited(t);
    const text = range(3000).join("é\u0001");
    const job = f.app.job(f.kind, (run) => run.step("talk", () => run.stream("out").write(text)));
    f.work();
    const read = await textOf(f, (await job.submit(null)).id);
    assert.deepEqual([read === text, f.warnings], [true, []]);
  });

  for (const stored of [true, false]) {
    test(`after a lost response ${stored ? "does not repeat text" : "shows a reader the loss of text"}`, async (t) => {
      let writes = 0;
      const started = deferred();
      const url = await proxy(t, node(), async ({ method, body, forward }) => {
        if (method === "WriteStreams") started.resolve();
        if (method === "WriteStreams" && ++writes === 2) {
          if (stored) await forward();
          return new Response("Bad Gateway", { status: 502 });
        }
        return Buffer.byteLength(body) > limit ? new Response("", { status: 413 }) : forward();
      });
      const f = new Fixture(t, [url]);
      const job = f.app.job(f.kind, async (run) => {
        await run.step("long", async () => {
          // A repeat of a step's first write would hide behind its reset.
          await run.stream("out").write("start");
          await started.promise;
          await run.stream("out").write(large);
        });
        await run.stream("out").write("end");
      });
      f.work();
      assert.equal(await textOf(f, (await job.submit(null)).id), `start${stored ? large : lost}end`);
    });
  }

  test("splits heartbeats, schedules and the outcomes of several attempts", async (t) => {
    const renewed = new Set<string>();
    const declared = new Set<string>();
    let started = 0;
    const f = await limited(t, (method, body) => {
      if (method === "HeartbeatJobs" && started === 30) for (const [id] of body.matchAll(/job-\d+-/g)) renewed.add(id);
      if (method === "ScheduleJobs") for (const [name] of body.matchAll(/schedule-\d+/g)) declared.add(name);
    });
    const done = deferred();
    const job = f.app.job(f.kind, () => (started++, done.promise));
    for (const i of range(30)) job.schedule(`schedule-${i}`, "0 0 29 2 *", "x".repeat(100));
    const jobs = await job.submitMany(range(30).map((i) => ({ id: `job-${i}-${"x".repeat(100)}`, input: null })));
    f.work({ concurrency: 30 });
    await eventually(() => renewed.size === 30 && declared.size === 30);
    done.resolve();
    for (const { id } of jobs) await job.result(id);
  });
});

void describe("a firewall's 403", { concurrency: true }, () => {
  const handlers: Record<string, (run: Run) => unknown> = {
    "a step's result": (run) => run.step("query", () => "DROP TABLE"),
    "an upload": (run) => run.step("query", () => "DROP TABLE".padEnd(1 << 20)),
    "the handler's result": () => "DROP TABLE",
  };
  async function firewalled(t: TestContext, handler: (run: Run) => unknown) {
    const url = await proxy(t, node(), async ({ body, forward }) =>
      body.includes("DROP TABLE") ? new Response("Forbidden", { status: 403 }) : forward(),
    );
    const f = new Fixture(t, [url]);
    // A starved machine may lose such a short lease, which costs an attempt.
    const job = f.app.job(f.kind, { attempts: 0, backoff: { firstMs: 1 } }, handler);
    f.work({ leaseTtlMs: 1000 });
    const { id } = await job.submit(null);
    return { f, id };
  }

  for (const [what, handler] of Object.entries(handlers)) {
    test(`that outlasts the lease TTL is a counted failure for ${what}`, async (t) => {
      const { f, id } = await firewalled(t, handler);
      await eventually(async () => (await f.app.get(id)).error?.code === "request_refused");
    });
  }

  test("replaces the text of a stream with a notice, but does not stop the job", async (t) => {
    const { f, id } = await firewalled(t, (run) => run.stream("out").write("DROP TABLE"));
    assert.deepEqual([await textOf(f, id), (await f.app.wait(id)).state], [lost, "completed"]);
  });
});
