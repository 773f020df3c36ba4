import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { text } from "node:stream/consumers";
import { after, before, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast, type Hooks, type WorkerOptions } from "holdfast-sdk";
import { startCluster, type TestCluster } from "holdfast-sdk/testing";

export const binary = process.env.HOLDFAST_BIN || "holdfast";

/** An application for one test, with a kind of its own and a log that the test can read. */
export class Fixture {
  readonly kind = `test-${randomUUID()}`;
  readonly warnings: string[] = [];
  readonly app: Holdfast;
  readonly #t: TestContext;

  constructor(t: TestContext, nodes: readonly string[], hooks?: Hooks[]) {
    this.#t = t;
    this.app = new Holdfast({ nodes, env: {}, hooks, logger: { warn: (message) => this.warnings.push(message) } });
  }

  /** Runs the worker until the test ends, or until the returned function is called. */
  work(options?: WorkerOptions): () => Promise<void> {
    const shutdown = new AbortController();
    const worker = this.app.work({ drainTimeoutMs: 0, ...options, signal: shutdown.signal });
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

export function deferred<T = undefined>(): { promise: Promise<T>; resolve: (value?: T) => void } {
  let resolve!: (value?: T) => void;
  const promise = new Promise<T>((settle) => (resolve = settle as typeof resolve));
  return { promise, resolve };
}

/** For states that no call can wait for. */
export async function eventually(condition: () => boolean | Promise<boolean>): Promise<void> {
  while (!(await condition())) await sleep(10);
}

export async function suspended(node: string, id: string): Promise<void> {
  const request = {
    method: "POST",
    headers: { "content-type": "application/json" },
    body: JSON.stringify({ process_id: id }),
  };
  await eventually(async () =>
    (await (await fetch(`${node}/api/v1/GetProcess`, request)).text()).includes('"parked":{'),
  );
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
      const forward = () =>
        fetch(node + path, { method: "POST", headers: { "content-type": "application/json" }, body });
      const reply = await intercept({
        method: path.slice("/api/v1/".length),
        headers: request.headers,
        body,
        response,
        forward,
      });
      if (reply) response.writeHead(reply.status, Object.fromEntries(reply.headers)).end(await reply.text());
    };
    serve().catch(() => response.destroy());
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => {
    server.close().closeAllConnections();
  });
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}
