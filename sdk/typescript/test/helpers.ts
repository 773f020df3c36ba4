import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { randomInt, randomUUID } from "node:crypto";
import { once } from "node:events";
import { mkdtemp, rm } from "node:fs/promises";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { after, before, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Holdfast, type Hooks, type Run, type StepError, type WorkerOptions } from "holdfast-sdk";
import { startCluster, type TestCluster } from "holdfast-sdk/testing";

// The helpers load fetch, and optimizing its WebAssembly parser would take much of a short test's CPU time.
setFlagsFromString("--liftoff-only");

export const binary = process.env.HOLDFAST_BIN || "holdfast";

/** An application for one test, with a kind of its own and a log that the test can read. */
export class Fixture {
  readonly kind = `test-${randomUUID()}`;
  readonly warnings: string[] = [];
  /** How often the worker has advised declaring a version. That is not among the warnings. */
  versionAdvice = 0;
  readonly app: Holdfast;
  readonly node: string;
  readonly #t: TestContext;

  constructor(t: TestContext, nodes: readonly string[], hooks?: Hooks[]) {
    this.#t = t;
    this.node = nodes[0] ?? "";
    const warn = (message: string) => {
      if (message.includes("no version")) this.versionAdvice++;
      else this.warnings.push(message);
    };
    this.app = new Holdfast({ nodes, env: {}, hooks, logger: { warn } });
  }

  /** Runs the worker until the test ends, or until the returned function is called. It reads `env` as it starts. */
  work(options?: WorkerOptions, env: Record<string, string> = {}): () => Promise<void> {
    const shutdown = new AbortController();
    Object.assign(process.env, env);
    const worker = this.app.work({ drainTimeoutMs: 0, ...options, signal: shutdown.signal });
    for (const name of Object.keys(env)) Reflect.deleteProperty(process.env, name);
    const stop = () => {
      shutdown.abort();
      return worker;
    };
    this.#t.after(stop);
    return stop;
  }
}

/** Starts one node for all tests of a file, and returns a function that returns its URL. */
export function sharedNode(): () => string {
  let cluster: TestCluster | undefined;
  before(async () => {
    cluster = await startCluster();
  });
  after(() => cluster?.stop());
  return () => cluster?.nodes[0] ?? "";
}

export interface Served {
  nodes: string[];
  /** The data directory of the first node. */
  directory: string;
  kill: (index: number) => void;
  stop: () => Promise<void>;
}

/** Starts a cluster whose nodes are separate processes, with the default settings of `holdfast serve`. */
export async function serve(count: number, tries = 5): Promise<Served> {
  const root = await mkdtemp(join(tmpdir(), "holdfast-serve-"));
  const port = randomInt(20_000, 32_000);
  const ids = Array.from({ length: count }, (_, i) => i);
  const peers = ids.map((i) => `n${i}=127.0.0.1:${port + i}`).join(",");
  const children = ids.map((i) => {
    const addresses = [`--addr=127.0.0.1:${port + i}`, `--http-addr=127.0.0.1:${port + count + i}`, `--peers=${peers}`];
    const args = ["serve", `--id=n${i}`, `--data-dir=${join(root, `n${i}`)}`, ...addresses];
    return spawn(binary, args, { env: { PATH: process.env.PATH }, stdio: "ignore" });
  });
  const exits = children.map((child) => once(child, "exit"));
  const kill = (index: number) => children[index]?.kill("SIGKILL");
  const stop = async () => {
    ids.forEach(kill);
    await Promise.all(exits);
    await rm(root, { recursive: true });
  };
  const nodes = ids.map((i) => `http://127.0.0.1:${port + count + i}`);
  const ready = (node: string) =>
    fetch(`${node}/readyz`).then(
      ({ ok }) => ok,
      () => false,
    );
  const exited = () => children.some((child) => child.exitCode !== null);
  await eventually(async () => exited() || (await Promise.all(nodes.map(ready))).every(Boolean));
  if (!exited()) return { nodes, directory: join(root, "n0"), kill, stop };
  await stop();
  // A port may have been in use.
  if (tries > 1) return serve(count, tries - 1);
  throw new Error(`cannot start ${binary} serve`);
}

export function deferred<T = undefined>(): { promise: Promise<T>; resolve: (value?: T) => void } {
  let resolve!: (value?: T) => void;
  const promise = new Promise<T>((settle) => (resolve = settle as typeof resolve));
  return { promise, resolve };
}

/** For states that no call can wait for. A test's timeout would not end this loop, nor therefore the process. */
export async function eventually(condition: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + 60_000;
  while (!(await condition())) {
    assert.ok(performance.now() < deadline, `still false after a minute: ${String(condition)}`);
    await sleep(10);
  }
}

/** Resolves when an object has been garbage collected, well before a suspension is confirmed. */
export async function collected(object: WeakRef<object> | undefined): Promise<void> {
  setFlagsFromString("--expose-gc");
  const collect = runInNewContext("gc") as () => void;
  const deadline = AbortSignal.timeout(15_000);
  await eventually(() => {
    deadline.throwIfAborted();
    collect();
    return object?.deref() === undefined;
  });
}

/** Makes a call that the SDK does not offer, and returns the JSON of its response. */
export async function call(node: string, method: string, body: object): Promise<string> {
  const request = {
    method: "POST",
    headers: { "content-type": "application/json", "holdfast-accept": "large-values" },
    body: JSON.stringify(body),
  };
  return (await fetch(`${node}/api/v1/${method}`, request)).text();
}

/** Returns the JSON of the job's record in the registry. */
export function recordOf(node: string, id: string): Promise<string> {
  return call(node, "GetProcess", { process_id: id });
}

/** Finishes the job of a running handler behind its worker's back. */
export async function finishElsewhere(node: string, id: string): Promise<void> {
  const lease = JSON.parse(await call(node, "GetProcessLease", { process_id: id })) as Record<string, unknown>;
  const fence = { lease_token: lease.lease_token, fencing_token: lease.fencing_token };
  const output = { type: "success", value: null };
  assert.match(await call(node, "CompleteProcess", { process_id: id, output, fence }), /"state":"completed"/);
}

/** Returns the warnings on a job, each as its code and message. */
export async function warningsOf(node: string, id: string): Promise<string[]> {
  const { events } = JSON.parse(await call(node, "EventsAfter", { process_id: id })) as {
    events: { payload: { kind?: string; error?: { code: string; message: string } } | null }[];
  };
  const errors = events.flatMap(({ payload }) => (payload?.kind === "warning" && payload.error) || []);
  return errors.map(({ code, message }) => `${code}: ${message}`);
}

type Details = { title?: string; arguments?: string; traceback?: string };

/** Returns the details of those entries of a job that have any, each with the kind of its entry. */
export async function detailsOf(node: string, id: string): Promise<(Details & { kind: string })[]> {
  const { events } = JSON.parse(await call(node, "EventsAfter", { process_id: id })) as {
    events: { payload: { kind: string; details?: Details } | null }[];
  };
  return events.flatMap(({ payload }) => (payload?.details ? { kind: payload.kind, ...payload.details } : []));
}

/** Creates a directory for one test. */
export async function temporaryDirectory(t: TestContext): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), "holdfast-test-"));
  t.after(() => rm(directory, { recursive: true }));
  return directory;
}

export async function suspended(node: string, id: string): Promise<void> {
  await eventually(async () => (await recordOf(node, id)).includes('"parked":{'));
}

/** Waits until the cluster has created the job that handles a job's failure, and returns its ID. */
export async function failureJobOf(app: Holdfast, id: string): Promise<string> {
  let jobId: string | undefined;
  await eventually(async () => {
    jobId = (await app.get(id)).failureJob;
    return jobId !== undefined;
  });
  return jobId as string;
}

type Handler<T> = (run: Run) => Promise<T>;

/** Runs a handler to its end, replays it after a suspension, and returns what each of its runs has returned. */
export function replayed<T>(
  f: Fixture,
  version: number | undefined,
  handler: Handler<T>,
  env?: Record<string, string>,
): Promise<T[]> {
  return runTwice(f.app, f.node, handler, (whole) => {
    f.app.job(f.kind, { version }, whole);
    f.work({}, env);
    return f.kind;
  });
}

/** `serve` makes a worker run a handler, and returns its kind. */
async function runTwice<T>(
  app: Holdfast,
  node: string,
  handler: Handler<T>,
  serve: (whole: Handler<void>) => string,
): Promise<T[]> {
  const seen: T[] = [];
  const kind = serve(async (run) => {
    seen[run.attempt - 1] = await handler(run);
    await run.waitFor("replay");
  });
  const { id } = await app.submit(kind, null);
  await eventually(() => seen.length > 0);
  await suspended(node, id);
  await app.signal(id, "replay");
  await app.result(id);
  return Object.values(seen);
}

const maxSharingTests = 20;

/**
 * Returns a `replayed` for the tests of the current suite, which share a worker. Each worker takes about 300 ms of CPU
 * time to start, so a dozen at once delay the timers of all tests. Each test still has a kind of its own.
 */
export function sharedReplays(
  node: () => string,
  version: number | undefined,
): <T>(handler: Handler<T>) => Promise<T[]> {
  const prefix = `test-${randomUUID()}`;
  const handlers: Handler<void>[] = [];
  const shutdown = new AbortController();
  const app = new Holdfast({ env: {}, logger: { warn: () => undefined } });
  for (let i = 0; i < maxSharingTests; i++) app.job(`${prefix}-${i}`, { version }, (run) => handlers[i]?.(run));
  let worker: Promise<void> | undefined;
  after(() => {
    shutdown.abort();
    return worker;
  });
  return (handler) =>
    runTwice(app, node(), handler, (whole) => {
      assert.ok(handlers.length < maxSharingTests, "too many tests share a worker");
      if (!worker) app.connect({ nodes: [node()], env: {} });
      worker ??= app.work({ concurrency: maxSharingTests, drainTimeoutMs: 0, signal: shutdown.signal });
      handlers.push(whole);
      return `${prefix}-${handlers.length - 1}`;
    });
}

/** Like p-limit: it runs at most `slots` tasks at once, each in the async context of its caller. */
export function limiter(slots: number): <T>(task: () => PromiseLike<T>) => Promise<T> {
  const waiting: (() => void)[] = [];
  return async (task) => {
    if (slots > 0) slots--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await task();
    } finally {
      const next = waiting.shift();
      if (next) next();
      else slots++;
    }
  };
}

export function codeOf(error: unknown): string {
  return (error as StepError).code;
}

export function block(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}

export interface Proxied {
  method: string;
  headers: Record<string, unknown>;
  body: string;
  response: ServerResponse;
  /** Passes the request to the node, and returns its response. */
  forward: () => Promise<Response>;
}

/** Starts a proxy for a node. `intercept` returns the response to send, or nothing if it has dealt with the request. */
export async function proxy(
  t: TestContext,
  node: string,
  intercept: (call: Proxied) => Promise<Response | undefined>,
): Promise<string> {
  const server = createServer((request, response) => {
    const serve = async () => {
      const body = await text(request);
      const path = request.url ?? "";
      const headers = ["content-type", "holdfast-accept"].map((name): [string, string] => [
        name,
        String(request.headers[name] ?? ""),
      ]);
      const post = { method: "POST", headers, body };
      const forward = () => fetch(node + path, request.method === "GET" ? {} : post);
      const reply = await intercept({
        method: path.slice("/api/v1/".length).replace(/\?.*/, ""),
        headers: request.headers,
        body,
        response,
        forward,
      });
      if (reply) response.writeHead(reply.status, Object.fromEntries(reply.headers)).end(await reply.text());
    };
    serve().catch(() => response.destroy());
  });
  // Closing an idle connection would fail the request that a client has just sent on it.
  server.keepAliveTimeout = 0;
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close().closeAllConnections();
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
