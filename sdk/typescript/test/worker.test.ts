import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { build } from "esbuild";
import { Holdfast } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
import { block, deferred, eventually, Fixture, proxy, sharedNode, temporaryDirectory } from "./helpers.js";

const node = sharedNode();

test("a blocked event loop loses no lease, not even one from a poll in flight", async (t) => {
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, async (run, blocks: boolean) => {
    if (blocks) {
      await f.app.submit(f.kind, false, { id: `${run.id}-next`, notBefore: { afterMs: 300 } });
      block(4000);
    }
    return run.step("after", () => run.attempt);
  });
  f.work({ leaseTtlMs: 2000 });
  // The worker's first poll loads much of its code, which can use up such a short lease on a busy machine.
  await job.result((await job.submit(false)).id);
  f.warnings.length = 0;
  const { id } = await job.submit(true);
  assert.deepEqual([await job.result(id), await job.result(`${id}-next`), f.warnings], [1, 1, []]);
});

test("no step starts once the lease is no longer trusted", async (t) => {
  let cut = false;
  const f = new Fixture(t, [await proxy(t, node(), async ({ forward }) => (cut ? undefined : forward()))]);
  const ran: number[] = [];
  const job = f.app.job(f.kind, { backoff: { firstMs: 1 } }, async (run) => {
    if (run.attempt === 1) {
      // The proxy is blocked too, and the handler reaches its step before any message from the thread.
      cut = true;
      block(1100);
      cut = false;
    }
    await run.step("effect", () => ran.push(run.attempt));
  });
  f.work({ leaseTtlMs: 1000 });
  await job.result((await job.submit(null)).id);
  assert.deepEqual(ran, [2]);
});

test("calls fail over, and survive lost responses without repeating anything", async (t) => {
  const broken = new Set<string>();
  let position: unknown;
  const lossy = await proxy(t, node(), async ({ method, headers, response, forward }) => {
    const reply = await forward();
    if (method === "PollJobs") position = headers["holdfast-position"];
    const emptyPoll = method === "PollJobs" && !(await reply.clone().text()).includes("lease");
    if (broken.has(method) || emptyPoll) return reply;
    broken.add(method);
    if (method === "AdvanceJobs") response.writeHead(200).end('{"statuses":[');
    else response.destroy();
    return undefined;
  });
  const gateway = await proxy(t, node(), () => Promise.resolve(new Response("<h1>Bad Gateway</h1>", { status: 502 })));
  const f = new Fixture(t, [gateway, lossy]);
  let [handlers, steps] = [0, 0];
  const job = f.app.job(f.kind, async (run) => {
    handlers++;
    await run.step("once", () => ++steps);
    return [await run.waitFor("go"), await run.scope("again", () => run.waitFor("go", { timeoutMs: 1 }))];
  });
  const { id } = await job.submit(null);
  await f.app.signal(id, "go", 1);
  const stop = f.work({ leaseTtlMs: 5000 });
  assert.deepEqual(await job.result(id), [1, null]);
  await stop();
  assert.deepEqual([handlers, steps, (await f.app.get(id)).failures], [1, 1, 0]);
  for (const method of ["SubmitJobs", "SignalJob", "PollJobs", "AdvanceJobs", "FinishJobs"])
    assert.ok(broken.has(method), method);
  assert.match(String(position), /^\d+\.\d+$/);
});

test("a call gives up when no node responds", async (t) => {
  const gateway = await proxy(t, node(), () => Promise.resolve(new Response("down", { status: 503 })));
  const app = new Holdfast({ nodes: [gateway], env: {}, retryForMs: 30 });
  await assert.rejects(app.submit("any"), { code: "OutcomeUnknown", definite: false, message: /503/ });
});

test("the addresses of holdfast dev are used with one warning", async () => {
  const warnings: string[] = [];
  const app = new Holdfast({ env: {}, logger: { warn: (message) => warnings.push(message) } });
  // The signal keeps the calls from reaching whatever listens there.
  for (const id of ["a", "b"])
    await assert.rejects(app.get(id, { signal: AbortSignal.abort() }), { name: "AbortError" });
  assert.deepEqual(warnings, ["HOLDFAST_HTTP is not set: using the addresses of `holdfast dev`"]);
});

test("a shutdown stores the steps that finish, and releases the job", async (t) => {
  const f = new Fixture(t, [node()]);
  const started = deferred();
  const job = f.app.job(f.kind, async (run) => [
    await run.step("first", async ({ signal }) => {
      started.resolve();
      await once(signal, "abort");
      return run.attempt;
    }),
    await run.step("second", () => run.attempt),
  ]);
  // With a free slot, the last poll could get the job again and add an attempt.
  const stop = f.work({ concurrency: 1, drainTimeoutMs: 10 });
  const { id } = await job.submit(null);
  await started.promise;
  await stop();
  f.work();
  const { result, failures } = await f.app.wait(id);
  assert.deepEqual([result, failures], [[1, 2], 0]);
});

test("a shutdown keeps trying to end an at-most-once job", async (t) => {
  let failures = 3;
  const electing = await proxy(t, node(), async ({ method, forward }) =>
    method === "FinishJobs" && failures-- > 0 ? new Response("down", { status: 503 }) : forward(),
  );
  const f = new Fixture(t, [electing]);
  const started = deferred();
  const job = f.app.job(f.kind, async (run) => {
    started.resolve();
    await once(run.signal, "abort");
    run.signal.throwIfAborted();
  });
  const stop = f.work();
  const { id } = await job.submit(null, { once: true });
  await started.promise;
  await stop();
  assert.equal((await f.app.get(id)).state, "abandoned");
});

test("a shutdown releases the jobs of the poll that it abandons", async (t) => {
  const leased = deferred();
  const swallowing = await proxy(t, node(), async ({ method, body, forward }) => {
    const reply = await forward();
    if (method !== "PollJobs" || body.includes('"repeat":true')) return reply;
    leased.resolve();
    return undefined;
  });
  const f = new Fixture(t, [node()]);
  const job = f.app.job(f.kind, () => "done");
  const { id } = await job.submit(null, { once: true });
  f.app.connect({ nodes: [swallowing], env: {} });
  const stop = f.work();
  await leased.promise;
  await stop();
  f.app.connect({ nodes: [node()], env: {} });
  f.work();
  assert.equal(await job.result(id), "done");
});

test("a worker runs its schedules, and rejects one that is invalid", async (t) => {
  const f = new Fixture(t, [node()]);
  const inputs: string[] = [];
  const job = f.app.job(f.kind, (_run, input: string) => inputs.push(input));
  job.schedule(f.kind, "@every 1s", "tick", { overlap: "skip", missed: 0 });
  const stop = f.work();
  await eventually(() => inputs.includes("tick"));
  await stop();
  job.schedule("invalid", "at noon", "tock");
  await assert.rejects(f.app.work(), { code: "InvalidArgument" });
});

test("a test cluster takes over an application, whatever its environment says", async (t) => {
  const app = new Holdfast({ env: { HOLDFAST_TLS_CERT: "missing.pem" } });
  const double = app.job("double", (_run, n: number) => 2 * n);
  const cluster = await startCluster({ nodes: 3 });
  t.after(() => cluster.stop());
  cluster.work(app);
  assert.equal(await double.result((await double.submit(21)).id), 42);
  await assert.rejects(startCluster({ binary: join(tmpdir(), "missing-holdfast") }), /HOLDFAST_BIN/);
});

test("the first program runs as a minified bundle, and exits", async (t) => {
  const outfile = join(await temporaryDirectory(t), "order.mjs");
  const entry = fileURLToPath(new URL("../examples/order.js", import.meta.url));
  await build({
    entryPoints: [entry],
    outfile,
    bundle: true,
    minify: true,
    platform: "node",
    format: "esm",
    tsconfigRaw: {},
  });
  const { stdout, stderr } = await promisify(execFile)(process.execPath, [outfile], {
    env: { HOLDFAST_HTTP: ` ${node()}/ ,` },
  });
  assert.match(stdout, /^charging 20 .*\norder completed: {"payment":"payment-1"}\n$/);
  assert.equal(stderr, "");
});

test("Logger_ErrorDoesNotReachHandler", async (t) => {
  const f = new Fixture(t, [node()]);
  const fallback = t.mock.method(console, "warn", () => undefined);
  // The fixture's logger appends to this list.
  f.warnings.push = (message: string) => (message.startsWith("step failed") ? assert.fail("circular") : 0);
  let runs = 0;
  const flaky = () => (++runs < 2 ? Promise.reject(new Error("down")) : runs);
  const job = f.app.job(f.kind, { attempts: 1 }, (run) =>
    run.step("flaky", flaky, { attempts: 2, backoff: { firstMs: 1 } }),
  );
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), 2);
  assert.equal(fallback.mock.callCount(), 1);
});
