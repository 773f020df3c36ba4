import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { EventEmitter } from "node:events";
import { syncBuiltinESMExports } from "node:module";
import os from "node:os";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { type Holdfast, RetryableError, type Run, type StreamChunk, Transcript } from "holdfast-sdk";
import { deferred, eventually, Fixture, proxy, serve, sharedNode, suspended } from "./helpers.js";
import { interrupted } from "./stream-worker.js";

const node = sharedNode();

/** Follows a stream to its end, or until its text includes `until`. `raw` ignores the resets. */
async function read(app: Holdfast, id: string, { until = "", stream = "out" } = {}) {
  const transcript = new Transcript();
  const chunks: StreamChunk[] = [];
  for await (const chunk of app.follow(id, stream)) {
    transcript.add(chunk);
    chunks.push(chunk);
    if (until && transcript.toString().includes(until)) break;
  }
  return { text: transcript.toString(), raw: chunks.map(({ text }) => text).join(""), cursor: chunks.at(-1)?.cursor };
}

test("a transcript applies resets and gaps", () => {
  const transcript = new Transcript();
  const after = (chunk: Partial<StreamChunk>) => (transcript.add(chunk), String(transcript));
  for (const source of ["a", "b", "a"]) transcript.add({ source, text: source });
  assert.equal(after({ source: "a", text: "A", reset: true }), "bA");
  assert.equal(after({ source: "b", reset: true }), "A");
  assert.equal(after({ source: "c", text: "c", gap: true }), "c");
});

test("a retried step replaces its text, and a replay writes nothing twice", async (t) => {
  const f = new Fixture(t, [node()]);
  let runs = 0;
  const emitter = new EventEmitter();
  const job = f.app.job(f.kind, async (run) => {
    const out = run.stream("out");
    void out.write("intro ");
    await run.step("flaky", () => {
      void out.write(`try${++runs} `);
      if (runs === 1) throw new RetryableError("busy", "busy", { afterMs: 1 });
    });
    await Promise.all(["a", "b"].map((name) => run.step(name, () => void out.write(`${name} `))));
    void out.write("waiting ");
    await run.waitFor("go");
    void out.write("resumed ");
    await run.step("listen", () => {
      const own = run.stream("out");
      emitter.on("late", () => void own.write("late "));
    });
    emitter.emit("late");
    void out.write("end");
  });
  f.work();
  const { id } = await job.submit(null);
  const { cursor } = await read(f.app, id, { until: "waiting" });
  await suspended(node(), id);
  await f.app.signal(id, "go");
  const { text, raw } = await read(f.app, id);
  assert.equal(text, "intro try2 a b waiting resumed end");
  assert.equal(raw, "intro try1 try2 a b waiting resumed end");
  assert.ok(f.warnings.includes("stream text dropped: its step or handler had returned"));

  let rest = "";
  for await (const chunk of f.app.follow(id, "out", { cursor })) rest += chunk.text;
  assert.equal(rest, "resumed end");
});

test("a replay after a suspension inside a step writes nothing twice", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run) => {
    const out = run.stream("out");
    const branch = async (name: string) => {
      await run.step(name, () => out.write(name));
      await out.write(name.toUpperCase());
    };
    await out.write("<");
    await Promise.all([branch("a"), branch("b")]);
    await out.write("|");
    const outer = run.step("outer", async () => {
      await run.step("inner", () => out.write("i"));
      await run.waitFor("go");
    });
    void out.write("-");
    await outer;
    await out.write(">");
    return run.attempt;
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.signal(id, "go");
  assert.equal(await job.result(id), 2);
  assert.match((await read(f.app, id)).raw, /^<(abAB|aAbB)\|-i>$/);
});

test("a replay after the backoff of a step writes nothing twice", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run) => {
    const out = run.stream("out");
    await out.write("intro ");
    await run.step("flaky", () => {
      if (run.attempt === 1) throw new RetryableError("busy", "busy", { afterMs: 500 });
    });
    await out.write("end");
  });
  const stop = f.work();
  const { id } = await job.submit(null);
  await eventually(() => f.warnings.includes("step failed; will retry"));
  await stop();
  f.work();
  await job.result(id);
  assert.equal((await read(f.app, id)).raw, "intro end");
});

test("a handler that fails during a replay does not replace its earlier text", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, { backoff: { firstMs: 1 } }, async (run) => {
    const out = run.stream("out");
    await out.write("one ");
    if (run.attempt === 2) throw new Error("during the replay");
    await out.write("two ");
    await run.step("s", () => null);
    if (run.attempt === 1) throw new Error("after the step");
    await out.write("end");
  });
  f.work();
  const { text, raw } = await read(f.app, (await job.submit(null)).id);
  assert.deepEqual([text, raw], ["one two end", "one two end"]);
});

test("text is stored before the step that wrote it, and before the result", async (t) => {
  const calls: string[] = [];
  const f = new Fixture(t, [await proxy(t, node(), ({ method, forward }) => (calls.push(method), forward()))]);
  const job = f.app.job(f.kind, async (run) => {
    await run.step("s", () => run.stream("out").write("a"));
    await run.stream("out").write("b");
  });
  f.work();
  await job.result((await job.submit(null)).id);
  const writes = calls.filter((method) => /Write|Advance|Finish/.test(method));
  assert.deepEqual(writes, ["WriteStreams", "AdvanceJobs", "WriteStreams", "FinishJobs"]);
});

test("a step that a deploy has removed does not silence the handler", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run) => {
    await run.stream("out").write("old ");
    if (run.attempt === 1) await run.step("removed", () => null);
    await run.waitFor("go");
    await run.stream("out").write("new");
  });
  f.work();
  const { id } = await job.submit(null);
  await suspended(node(), id);
  await f.app.signal(id, "go");
  assert.equal((await read(f.app, id)).raw, "old new");
});

test("the text of a killed worker is replaced", async (t) => {
  const f = new Fixture(t, [node()]);
  const handler = (run: Run) => interrupted(run, "new", () => Promise.resolve());
  const job = f.app.job(f.kind, { backoff: { firstMs: 1 } }, handler);
  const script = fileURLToPath(new URL("stream-worker.js", import.meta.url));
  const worker = spawn(process.execPath, [script], { env: { HOLDFAST_HTTP: node(), STUCK_KIND: f.kind } });
  t.after(() => worker.kill("SIGKILL"));
  const { id } = await job.submit(null);
  await read(f.app, id, { until: "right-old" });
  worker.kill("SIGKILL");
  f.work();
  assert.equal((await read(f.app, id)).text, "intro done between left-new right-new end");
});

test("a superseded worker adds no text", async (t) => {
  let cut = false;
  const [superseded, answered] = [deferred(), deferred<string>()];
  const delaying = await proxy(t, node(), async ({ method, forward }) => {
    if (!cut) return forward();
    if (method !== "WriteStreams") return new Response("down", { status: 503 });
    await superseded.promise;
    const reply = await forward();
    answered.resolve(await reply.clone().text());
    return reply;
  });
  const old = new Fixture(t, [delaying]);
  const f = new Fixture(t, [node()]);
  old.app.job(f.kind, (run) =>
    run.step("s", async () => {
      cut = true;
      await run.stream("out").write("stale");
      await answered.promise;
    }),
  );
  const job = f.app.job(f.kind, { backoff: { firstMs: 1 } }, (run) =>
    run.step("s", async () => {
      await run.stream("out").write("fresh");
      superseded.resolve();
      await answered.promise;
    }),
  );
  old.work({ leaseTtlMs: 1000 });
  const { id } = await job.submit(null);
  await eventually(() => cut);
  f.work();
  assert.equal((await read(f.app, id)).raw, "fresh");
  assert.match(await answered.promise, /Fenced/);
});

test("a step is not recorded without the text that it wrote after a pause", async (t) => {
  const f = new Fixture(t, [node()]);
  // After a real pause, the step's record races with the thread that drops the lease. Here only the
  // handler sees the time that has passed, so the record always wins.
  const afterPause = (write: () => unknown) => {
    const [uptime, hrtime] = [os.uptime() + 3600, process.hrtime.bigint() + 3600_000_000_000n];
    t.mock.method(os, "uptime", () => uptime);
    t.mock.method(process.hrtime, "bigint", () => hrtime);
    syncBuiltinESMExports();
    write();
    t.mock.restoreAll();
    syncBuiltinESMExports();
  };
  let runs = 0;
  const job = f.app.job(f.kind, (run) =>
    run.step("s", () => {
      const write = () => run.stream("out").write("text");
      if (++runs === 1) afterPause(write);
      else void write();
    }),
  );
  f.work();
  assert.equal((await read(f.app, (await job.submit(null)).id)).text, "text");
  assert.equal(runs, 2);
});

test("text is whole in spite of split characters, its size and lost responses", async (t) => {
  let writes = 0;
  const lossy = await proxy(t, node(), async ({ method, forward }) => {
    const reply = await forward();
    return method === "WriteStreams" && ++writes % 2 === 1 ? new Response("lost", { status: 502 }) : reply;
  });
  const f = new Fixture(t, [lossy]);
  // In JSON, a control character takes six bytes.
  const long = "€".repeat(100_000) + "\u0001".repeat(400_000);
  const job = f.app.job(f.kind, (run) => {
    for (const text of ["a\ud83d", "\ude00", "\ud83d", "b\ude00", "", long]) void run.stream("out").write(text);
    for (let i = 0; i < 3000; i++) void run.stream(`s${i % 2}`).write("x");
    assert.throws(() => run.stream("é".repeat(33)), TypeError);
  });
  f.work();
  const { id } = await job.submit(null, { attempts: 1 });
  await job.result(id);
  assert.ok((await read(f.app, id)).raw === `a😀\ufffdb\ufffd${long}`);
  assert.equal((await read(f.app, id, { stream: "s1" })).raw.length, 1500);
});

test("a writer that awaits loses nothing, and one that does not is warned", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, awaits: boolean) => {
    for (let i = 0; i < 9; i++) {
      const written = run.stream("out").write(String(i).repeat(1 << 20));
      if (awaits) await written;
    }
  });
  f.work();
  const { id } = await job.submit(true);
  await job.result(id);
  assert.deepEqual([(await read(f.app, id)).text.at(-1), f.warnings], ["8", []]);
  await job.result((await job.submit(false)).id);
  assert.match(f.warnings.join(), /await write/);
});

test("text that the cluster rejects does not fail the job", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run) => {
    for (let i = 0; i < 17; i++) void run.stream(`s${i}`).write("x");
    return "done";
  });
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), "done");
  assert.match(f.warnings.join(), /^stream text dropped/);
});

test("a token opens the stream to a browser, and a signal stops a reader", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, (run) => run.stream("out").write("hello"));
  const { id, submittedAt } = await job.submit(null);
  await assert.rejects(f.app.follow(id, "out", { signal: AbortSignal.timeout(20) }).next(), { name: "TimeoutError" });
  await assert.rejects(f.app.follow("missing", "out").next(), { code: "NotFound" });
  const { token, expiresAt } = await f.app.streamToken(id, "out", { ttlMs: 60_000 });
  // These times are all on the cluster's clock, which does not follow a step of the wall clock.
  const issuedAt = new Date(expiresAt.getTime() - 60_000);
  const later = await job.submit(null);
  assert.ok(submittedAt <= issuedAt && issuedAt <= later.submittedAt);
  f.work();
  const query = new URLSearchParams({ job_id: id, stream: "out", token });
  const events = await (await fetch(`${node()}/api/v1/FollowStream?${query.toString()}`)).text();
  assert.match(events, /"hello"[^]*event: end\n/);
});

test("a reader and a writer survive the death of their node", async (t) => {
  const cluster = await serve(3);
  const f = new Fixture(t, cluster.nodes);
  const killed = deferred();
  const job = f.app.job(f.kind, (run) =>
    run.step("s", async () => {
      await run.stream("out").write("before ");
      await killed.promise;
      await run.stream("out").write("after");
    }),
  );
  f.work();
  t.after(cluster.stop);
  const { id } = await job.submit(null);
  let text = "";
  for await (const chunk of new Fixture(t, cluster.nodes).app.follow(id, "out")) {
    text += chunk.text;
    cluster.kill(0);
    killed.resolve();
  }
  assert.equal(text, "before after");
});
