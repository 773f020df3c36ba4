import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { createHash, randomUUID, subtle } from "node:crypto";
import { EventEmitter, once } from "node:events";
import { readFile, writeFile } from "node:fs/promises";
import { createServer, get, request } from "node:http";
import type { AddressInfo } from "node:net";
import { devNull } from "node:os";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { gzipSync } from "node:zlib";
import { BatchSpanProcessor, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { outsideWorkflow, quietInReplay, type WorkflowRun } from "holdfast-sdk";
import pLimit from "p-limit";
import pino from "pino";
import winston from "winston";
import { deferred, eventually, Fixture, sharedNode, temporaryDirectory, warningsOf } from "./helpers.js";
import { poolFor, sharedPostgres } from "./postgres.js";

type Code = (run: WorkflowRun) => unknown;

const node = sharedNode();
const postgres = sharedPostgres();

async function startServer(t: TestContext) {
  const paths: unknown[] = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { port, paths, url: `http://127.0.0.1:${port}` };
}

/** Returns the job once it has completed, or an attempt has failed. */
async function firstEnding({ app, kind }: Fixture, input: string) {
  const { id } = await app.submit(kind, input);
  let job = await app.get(id);
  await eventually(async () => {
    job = await app.get(id);
    return job.state !== "running" || job.error !== undefined;
  });
  return job;
}

test("an application without workflows gets no wrapped global", async (t) => {
  const globals = () => [fetch, Reflect.get(Promise, "race"), Reflect.get(AbortSignal, "timeout")];
  const before = globals();
  const f = new Fixture(t, [node()]);
  f.app.job(f.kind, () => null);
  f.work();
  await firstEnding(f, "");
  assert.deepEqual(globals(), before);
});

test("what could wake a workflow fails on the first run, with its line", async (t) => {
  const f = new Fixture(t, [node()]);
  const { url, paths } = await startServer(t);
  const pending = deferred().promise;
  const mistakes: Record<string, [Code, RegExp]> = {
    setTimeout: [() => new Promise((resolve) => setTimeout(resolve, 1)), /native timer.*run\.sleep/],
    "timers/promises": [() => sleep(1), /native timer.*into a step.*Only for logs and metrics.*outsideWorkflow/],
    "AbortSignal.timeout": [() => AbortSignal.timeout(1), /AbortSignal\.timeout.*run\.timeout/],
    fetch: [() => fetch(url), /fetch.*run\.step/],
    "node:http": [() => get(url), /run\.step/],
    "a request that ends late": [() => setImmediate((late) => late.end(), request(url)), /run\.step/],
    "a file": [() => readFile(new URL(import.meta.url)), /a file/],
    "a write to a file": [() => writeFile(devNull, ""), /a file/],
    "a subprocess": [() => promisify(execFile)("true"), /subprocess/],
    "a client call": [() => f.app.submit("other"), /call to the cluster.*run\.spawn/],
    "a shared promise": [() => pending.then(), /promise from elsewhere/],
    "a listener that a step calls": [
      (run) => {
        const emitter = new EventEmitter();
        void run.step("emit", () => emitter.emit("event"));
        return once(emitter, "event").then(() => run.sleep("late", 1));
      },
      /"late" is called after something other than a call.*restart the worker/,
    ],
  };
  // The wait would let the job be suspended, and the mistake cannot be caught.
  f.app.workflow(f.kind, (run, name: string) => Promise.allSettled([run.waitFor("never"), mistakes[name]?.[0](run)]));
  f.work();
  for (const [name, [, message]] of Object.entries(mistakes)) {
    await t.test(name, async () => {
      const { state, error } = await firstEnding(f, name);
      assert.deepEqual([state, error?.code], ["running", "not_deterministic"]);
      assert.match(error?.message ?? "", message);
      assert.match(error?.message ?? "", /workflow-guards\.test\.js:\d+/);
    });
  }
  assert.deepEqual(paths, []);
});

test("a query outside a step fails the job, because a retry would send it again", async (t) => {
  const f = new Fixture(t, [node()]);
  const pools = { cold: poolFor(t, postgres), warm: poolFor(t, postgres, { idleTimeoutMillis: 0 }) };
  await pools.warm.query("SELECT 1");
  f.app.workflow(f.kind, (_run, name: keyof typeof pools) => pools[name].query("SELECT 1"));
  f.work();
  for (const name of Object.keys(pools)) {
    const { state, error } = await firstEnding(f, name);
    assert.deepEqual([state, error?.code], ["failed", "invalid_step"]);
    assert.match(error?.message ?? "", /database.*workflow-guards\.test\.js:\d+.*the write was sent.*run\.step/);
  }
});

test("a deadlock, a call inside a step, and a blocked worker are reported", async (t) => {
  const f = new Fixture(t, [node()]);
  const shared = pLimit(1);
  void shared(() => deferred().promise);
  const mistakes: Record<string, Code> = {
    hash: () => subtle.digest("SHA-256", new Uint8Array(1)),
    limiter: (run) => shared(() => run.step("limited", () => 1)),
    nested: (run) => run.step("outer", () => run.sleep("inner", 1).catch(() => "caught")),
    callback: (run) =>
      run.step("outer", () => new Promise((resolve) => setImmediate(() => resolve(run.spawn("inner", "kind"))))),
    blocking: () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2010),
  };
  f.app.workflow(f.kind, (run, name: string) => mistakes[name]?.(run));
  f.work();
  const errorOf = async (name: string) => (await firstEnding(f, name)).error?.message ?? "";
  assert.match(await errorOf("hash"), /nothing can wake the workflow, at .*workflow-guards/);
  assert.match(await errorOf("limiter"), /nothing can wake the workflow.*shared limiters/);
  for (const name of ["nested", "callback"]) {
    const { state, error } = await firstEnding(f, name);
    assert.deepEqual([state, error?.code], ["failed", "invalid_step"]);
  }
  const { id } = await firstEnding(f, "blocking");
  assert.match((await warningsOf(node(), id)).join(), /^workflow_blocked/);
});

test("loggers, exporters and pure libraries cause no error", async (t) => {
  const f = new Fixture(t, [node()]);
  const { url, port, paths } = await startServer(t);
  const directory = await temporaryDirectory(t);
  const pinoLog = pino(pino.destination({ dest: join(directory, "pino"), sync: false }));
  const winstonLog = winston.createLogger({
    transports: [
      new winston.transports.File({ filename: join(directory, "winston") }),
      new winston.transports.Http({ host: "127.0.0.1", port, path: "/log" }),
    ] as unknown as winston.transport[],
  });
  const exporter = {
    export: (_: unknown, done: (result: { code: number }) => void) =>
      void fetch(`${url}/span`).then(() => done({ code: 0 })),
    shutdown: () => Promise.resolve(),
  };
  const spanProcessors = [
    new BatchSpanProcessor({ exporter, maxExportBatchSize: 1 }),
    new SimpleSpanProcessor({ exporter }),
  ];
  const provider = new TracerProvider({ spanProcessors });
  const settled = Promise.resolve();
  const harmless: Record<string, Code> = {
    console: () => console.error(""),
    pino: () => pinoLog.info("line"),
    winston: () => winstonLog.info("line"),
    OpenTelemetry: () => provider.getTracer("test").startSpan("span").end(),
    outsideWorkflow: () => void outsideWorkflow(() => fetch(`${url}/metric`).catch(() => undefined)),
    "any logger in quietInReplay": () => quietInReplay({ info: () => void get(url).on("error", String) }).info(),
    "a tick": () => new Promise((resolve) => process.nextTick(resolve)),
    "web streams": () => new Response("{}").json(),
    "a settled promise": () => settled,
    "a timer that is cleared": () => clearTimeout(setTimeout(() => undefined, 1)),
    "sync crypto and compression": () => gzipSync(createHash("sha256").update(randomUUID()).digest()),
  };
  f.app.workflow(f.kind, async (run, name: string) => {
    for (const step of ["first", "second"]) {
      await harmless[name]?.(run);
      await run.step(step, () => fetch(url, { signal: AbortSignal.timeout(30_000) }).then(({ ok }) => ok));
    }
  });
  f.work();
  for (const name of Object.keys(harmless))
    await t.test(name, async () => assert.equal((await firstEnding(f, name)).error, undefined));
  await provider.forceFlush();
  await eventually(() => ["/log", "/span", "/metric"].every((path) => paths.includes(path)));
});
