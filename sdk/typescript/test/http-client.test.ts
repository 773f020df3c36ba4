import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";
import { test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { type ConnectionOptions, Holdfast } from "holdfast-sdk";
import { deferred, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();
const undiciVersion = Number.parseInt(process.versions.undici ?? "");
const dispatcherKey = Symbol.for(`undici.globalDispatcher.${undiciVersion < 8 ? 1 : 2}`);
for (const name of Object.keys(process.env))
  if (/^https?_proxy$/i.test(name)) Reflect.deleteProperty(process.env, name);

/** Starts a proxy that notes which clients have sent it requests. */
async function observe(t: TestContext): Promise<{ url: string; clients: Set<string> }> {
  const clients = new Set<string>();
  const url = await proxy(t, node(), ({ headers, forward }) => {
    clients.add(headers["sec-fetch-mode"] ? "fetch" : "node:http");
    return forward();
  });
  return { url, clients };
}

async function clientOf(t: TestContext, options?: ConnectionOptions): Promise<string> {
  const { url, clients } = await observe(t);
  await new Holdfast({ nodes: [url], env: {}, ...options }).submit("any");
  return [...clients].join();
}

for (const httpClient of [undefined, "fetch"] as const) {
  test(`a caller and the thread of a workflow's worker use ${httpClient ?? "node:http by default"}`, async (t) => {
    const { url, clients } = await observe(t);
    const f = new Fixture(t, [url]);
    f.app.connect({ nodes: [url], env: {}, httpClient });
    const job = f.app.workflow(f.kind, () => 1);
    const stop = f.work();
    assert.equal(await job.result((await job.submit(null)).id), 1);
    await stop();
    assert.deepEqual([...clients], [httpClient ?? "node:http"]);
  });
}

test("a replaced fetch gets the requests, unless the option says otherwise", async (t) => {
  const original = fetch;
  globalThis.fetch = (...args) => original(...args);
  t.after(() => (globalThis.fetch = original));
  assert.equal(await clientOf(t), "fetch");
  assert.equal(await clientOf(t, { httpClient: "node:http" }), "node:http");
});

test("a replaced fetch gets each call in its caller's context, unless the option is set", async (t) => {
  const tenants = new AsyncLocalStorage<string>();
  const seen: unknown[] = [];
  const original = fetch;
  globalThis.fetch = (...args) => {
    seen.push(tenants.getStore());
    return original(...args);
  };
  t.after(() => (globalThis.fetch = original));
  for (const httpClient of [undefined, "fetch"] as const) {
    const app = new Holdfast({ nodes: [node()], env: {}, httpClient });
    await Promise.all(["a", "b"].map((tenant) => tenants.run(tenant, () => app.submit("any"))));
  }
  assert.deepEqual(seen, ["a", "b", undefined]);
});

test("a patched node:http gets no requests, unless the option says otherwise", async (t) => {
  for (const scheme of [http, https]) {
    const { mock } = t.mock.method(scheme, "request");
    assert.equal(await clientOf(t), "fetch");
    assert.equal(await clientOf(t, { httpClient: "node:http" }), "node:http");
    mock.restore();
  }
  assert.equal(await clientOf(t), "node:http");
});

for (const [client, channel, options] of [
  ["by default", "undici:request:create", {}],
  ["with fetch", "undici:request:create", { httpClient: "fetch" }],
  ["with node:http", "http.client.request.start", { httpClient: "node:http" }],
  ["with TLS", "http.client.request.start", { tls: {} }],
] as const) {
  test(`a tracer sees each call in its caller's context ${client}`, async (t) => {
    const spans = new AsyncLocalStorage<string>();
    const parents = new Set<unknown>();
    const trace = () => parents.add(spans.getStore());
    subscribe(channel, trace);
    t.after(() => unsubscribe(channel, trace));
    // The node rejects the TLS handshake, but by then the request has been traced.
    const url = "tls" in options ? node().replace("http:", "https:") : node();
    const app = new Holdfast({ nodes: [url], env: {}, retryForMs: 0, ...options });
    await Promise.allSettled([
      ...["a", "b"].map((span) => spans.run(span, () => app.submit("any"))),
      ...["c", "d"].map((span) => spans.run(span, () => app.wait("missing"))),
    ]);
    assert.deepEqual(parents, new Set(["a", "b", "c", "d"]));
  });
}

test("a replaced fetch gets the same long poll at any time", async (t) => {
  const { mock } = t.mock.method(globalThis, "fetch");
  t.mock.method(performance, "now", () => 7250);
  await assert.rejects(new Holdfast({ nodes: [node()], env: {} }).wait("missing"), { code: "NotFound" });
  assert.equal(mock.calls[0]?.arguments[1]?.body, '{"job_id":"missing","wait_ms":25000}');
});

test("a framework's fetch is told not to cache", async (t) => {
  const { mock } = t.mock.method(globalThis, "fetch");
  await new Holdfast({ nodes: [node()], env: {} }).submit("any");
  assert.equal(new Request(node(), mock.calls[0]?.arguments[1]).cache, "no-store");
});

test("the errors with which Next.js ends prerendering are neither retried nor wrapped", async (t) => {
  const app = new Holdfast({ nodes: [node()], env: {}, retryForMs: 100 });
  for (const mark of [{ digest: "DYNAMIC_SERVER_USAGE" }, { $$typeof: Symbol.for("react.postpone") }]) {
    const thrown = Object.assign(new Error("dynamic route"), mark);
    const { mock } = t.mock.method(globalThis, "fetch", () => Promise.reject(thrown));
    await assert.rejects(app.get("any"), (error) => error === thrown);
    assert.equal(mock.callCount(), 1);
    mock.restore();
  }
});

test("node:http asks for uncompressed responses", async (t) => {
  const encodings: unknown[] = [];
  const url = await proxy(t, node(), ({ headers, forward }) => {
    encodings.push(headers["accept-encoding"]);
    return forward();
  });
  await new Holdfast({ nodes: [url], env: {} }).submit("any");
  assert.deepEqual(encodings, ["identity"]);
});

test("a dispatcher with settings or interceptors gets the requests", async (t) => {
  assert.equal(await clientOf(t), "node:http");
  const original = Reflect.get(globalThis, dispatcherKey) as { compose(interceptor: unknown): object };
  t.after(() => Reflect.set(globalThis, dispatcherKey, original));
  const configured: unknown = Reflect.construct(original.constructor, [{ connect: { timeout: 9000 } }]);
  const intercepted = original.compose(
    (dispatch: (...args: unknown[]) => boolean) => (options: unknown, handler: unknown) => dispatch(options, handler),
  );
  for (const dispatcher of [configured, intercepted]) {
    Reflect.set(globalThis, dispatcherKey, dispatcher);
    assert.equal(await clientOf(t), "fetch");
  }
});

test("a proxy in the environment leaves the requests to fetch", async (t) => {
  process.env.HTTPS_PROXY = (await observe(t)).url;
  t.after(() => delete process.env.HTTPS_PROXY);
  assert.equal(await clientOf(t), "fetch");
});

test("httpClient is checked", async (t) => {
  await assert.rejects(clientOf(t, { httpClient: "curl" as never }), /must be "fetch" or "node:http"/);
  await assert.rejects(clientOf(t, { httpClient: "fetch", tls: {} }), /cannot use TLS files/);
});

test("an SDK that is loaded under fake timers submits jobs, and runs them once the timers are restored", async () => {
  const program = fileURLToPath(new URL("fake-timers-program.js", import.meta.url));
  const options = { env: { HOLDFAST_HTTP: node() }, timeout: 60_000, killSignal: "SIGKILL" } as const;
  const { stdout } = await promisify(execFile)(process.execPath, [program], options);
  assert.equal(stdout, "2,4");
});

test("advancing fake time ends a drain", async (t) => {
  const f = new Fixture(t, [node()]);
  const started = deferred<AbortSignal>();
  const job = f.app.job(f.kind, async (run) => {
    started.resolve(run.signal);
    await once(run.signal, "abort");
  });
  const stop = f.work({ drainTimeoutMs: 1000 });
  await job.submit(null);
  const signal = await started.promise;
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const stopped = stop();
  t.mock.timers.tick(1000);
  t.mock.timers.reset();
  assert.ok(signal.aborted);
  await stopped;
});

test("advancing fake time ends a request that hangs", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  t.mock.method(globalThis, "fetch", () => {
    for (let ms = 0; ms < 5000; ms++) t.mock.timers.tick(1);
    return Promise.reject(new Error("aborted"));
  });
  const app = new Holdfast({ nodes: [node()], env: {}, retryForMs: 0 });
  await assert.rejects(app.get("any"), /timed out after 5000 ms/);
});
