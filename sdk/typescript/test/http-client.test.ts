import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import { execFile } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import http from "node:http";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { Holdfast } from "holdfast-sdk";
import { listen } from "./forward-proxy.js";
import { deferred, Fixture, proxy, sharedNode } from "./helpers.js";

const node = sharedNode();

test("callers, workers and locks leave a replaced fetch alone", async (t) => {
  const { mock } = t.mock.method(globalThis, "fetch");
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, () => 1);
  f.work();
  assert.equal(await f.app.withLock(`locks/${f.kind}`, () => f.app.execute(job, null)), 1);
  assert.equal(mock.callCount(), 0);
});

test("a tracer sees a call that is alone in its caller's context", async (t) => {
  const spans = new AsyncLocalStorage<string>();
  const parents: unknown[] = [];
  const trace = () => parents.push(spans.getStore());
  subscribe("http.client.request.start", trace);
  t.after(() => unsubscribe("http.client.request.start", trace));
  const app = new Holdfast({ nodes: [node()], env: {} });
  await spans.run("a", () => app.submit("any"));
  await assert.rejects(spans.run("b", () => app.wait("missing")));
  assert.deepEqual(parents, ["a", "b"]);
});

test("a client asks for uncompressed responses", async (t) => {
  const encodings: unknown[] = [];
  const url = await proxy(t, node(), ({ headers, forward }) => {
    encodings.push(headers["accept-encoding"]);
    return forward();
  });
  await new Holdfast({ nodes: [url], env: {} }).submit("any");
  assert.deepEqual(encodings, ["identity"]);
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
  const silent = http.createServer(() => {
    for (let ms = 0; ms < 5000; ms++) t.mock.timers.tick(1);
  });
  const app = new Holdfast({ nodes: [`http://127.0.0.1:${await listen(t, silent)}`], env: {}, retryForMs: 0 });
  await assert.rejects(app.get("any"), /timed out after 5000 ms/);
});
