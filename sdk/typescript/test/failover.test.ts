// Silent nodes. Requests on the main thread never time out here, so a call that waits for its timeout hangs.
import assert from "node:assert/strict";
import { type ChildProcess, execFile } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import dns from "node:dns";
import { once, setMaxListeners } from "node:events";
import { type AddressInfo, connect, createServer, type LookupFunction, type Socket } from "node:net";
import { after, before, mock, suite, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { type ConnectionOptions, Holdfast } from "holdfast-sdk";
import { block, call, deferred, eventually, Fixture, type Proxied, proxy, serve, sharedNode } from "./helpers.js";

const node = sharedNode();
const limit = { timeout: 60_000 };
const probe = "DurabilityTier";
const first = { leader_id: "a", term: 5 };
const second = { leader_id: "b", term: 6 };
const never = new Promise<never>(() => undefined);
for (const name of Object.keys(process.env))
  if (/^https?_proxy$/i.test(name)) Reflect.deleteProperty(process.env, name);

before(() => mock.timers.enable({ apis: ["setInterval"] }));
after(() => mock.timers.reset());

function clientOf(nodes: string[], options?: ConnectionOptions): Holdfast {
  return new Holdfast({ nodes, env: {}, ...options });
}

/** Starts a TCP load balancer. After `freeze`, it still accepts connections, but passes nothing on. */
async function relay(t: TestContext, backend: () => string, host = "127.0.0.1", port = 0) {
  const sockets: Socket[] = [];
  let frozen = false;
  const server = createServer((client) => {
    sockets.push(client.on("error", () => undefined));
    if (frozen) return;
    const upstream = connect(Number(new URL(backend()).port), "127.0.0.1");
    sockets.push(upstream.on("error", () => client.destroy()));
    client.pipe(upstream).pipe(client);
  });
  await once(server.listen(port, host), "listening");
  t.after(() => {
    server.close();
    for (const socket of sockets) socket.destroy();
  });
  const freeze = () => {
    frozen = true;
    for (const socket of sockets) socket.unpipe();
  };
  const bound = (server.address() as AddressInfo).port;
  return { port: bound, url: `http://${host}:${bound}`, freeze };
}

/** Passes a call on, and changes what its response says about the node and its leader. */
async function forwardAs(nodeId: string | undefined, answer: object, { method, forward }: Proxied): Promise<Response> {
  const reply = await forward();
  const original = JSON.parse(reply.headers.get("holdfast-answer") ?? "{}") as object;
  const headers = { "holdfast-answer": JSON.stringify({ ...original, ...answer }) };
  const body = method === probe ? JSON.stringify({ node_id: nodeId }) : await reply.text();
  return new Response(body, { status: reply.status, headers });
}

/** Starts a proxy that claims to be the leader. */
function startLeader(t: TestContext): Promise<string> {
  return proxy(t, node(), (call) => forwardAs("a", first, call));
}

async function leaderOf(url: string): Promise<string> {
  const request = { method: "POST", headers: { "content-type": "application/json" }, body: "{}" };
  const reply = await fetch(`${url}/api/v1/${probe}`, request);
  await reply.text();
  return (JSON.parse(reply.headers.get("holdfast-answer") ?? "") as { leader_id: string }).leader_id;
}

/** Starts three nodes, which can be sent any signal. */
async function serveThree(t: TestContext) {
  const children: ChildProcess[] = [];
  const note = (message: unknown) => children.push((message as { process: ChildProcess }).process);
  subscribe("child_process", note);
  const { nodes, stop } = await serve(3).finally(() => unsubscribe("child_process", note));
  t.after(stop);
  return { nodes, kill: (index: number, signal: NodeJS.Signals) => children.slice(-3)[index]?.kill(signal) };
}

test("calls, waits, streams and workers leave a frozen leader", limit, async (t) => {
  const { nodes, kill } = await serveThree(t);
  setMaxListeners(0, t.signal);
  const leader = Number((await leaderOf(nodes[0] ?? "")).slice(1));
  const from = (first: number) => nodes.map((_, i) => nodes[(leader + first + i) % 3] ?? "");
  const [frozen = "", survivor = ""] = from(0);
  let next = 0;
  let balances = false;
  const balancer = await relay(t, () => (balances ? (from(0)[next++ % 3] ?? "") : frozen));
  const clients = () => [
    clientOf(from(0)),
    clientOf(from(2)), // a follower, which the leader's address follows
    clientOf([balancer.url]),
  ];
  const [writers, waiters, readers] = [clients(), clients(), clients()];
  const { id } = await clientOf(nodes).submit("unhandled");

  const polls: string[] = [];
  const probed = deferred();
  const observe = (url: string) =>
    proxy(t, url, async ({ method, body, forward }) => {
      if (method === "PollJobs") polls.push((JSON.parse(body) as { poll_id: string }).poll_id);
      const reply = await forward();
      if (method === probe) probed.resolve();
      return reply;
    });
  const errors: unknown[] = [];
  const logger = { warn: (_: string, fields?: Record<string, unknown>) => errors.push(fields?.error) };
  const worker = new Holdfast({ nodes: await Promise.all(from(0).map(observe)), env: {}, logger });
  const job = worker.job("handled", { version: 1 }, () => "done");
  const shutdown = new AbortController();
  const working = worker.work({ leaseTtlMs: 100_000, signal: shutdown.signal });
  t.after(() => shutdown.abort());
  await probed.promise;

  await Promise.all([...writers, ...waiters, ...readers].map((app) => app.get(id)));
  if ((await leaderOf(survivor)) !== `n${leader}`) {
    t.skip("a stall of the machine has changed the leader");
    return;
  }
  const waits = waiters.map((app) => app.wait(id, { signal: t.signal }));
  const reads = readers.map((app) => app.follow(id, "out", { signal: t.signal }).next());
  kill(leader, "SIGSTOP");
  balances = true;
  await eventually(async () => !["", `n${leader}`].includes(await leaderOf(survivor)));
  await Promise.all(writers.map((app) => app.submit("unhandled", null, { signal: t.signal })));
  const direct = clientOf([survivor]);
  await direct.cancel(id);
  await Promise.all([...waits, ...reads]);
  assert.equal(await direct.result((await direct.submit(job.kind)).id), "done");
  assert.match(String(errors[0]), /PollJobs: the node is silent/);
  assert.equal(polls[1], polls[0]);
  kill(leader, "SIGCONT");
  shutdown.abort();
  await working;
});

void suite("a name", { concurrency: true, skip: process.platform !== "linux" }, () => {
  /** A lookup of a name without addresses hangs, like a dial of an address that drops packets. */
  const records = new Map<string, string[]>();
  const lookedUp: string[] = [];
  const lookup = dns.lookup as LookupFunction;
  before(() => {
    const fake: LookupFunction = (name, options, callback) => {
      lookedUp.push(name);
      const found = records.get(name)?.map((address) => ({ address, family: 4 }));
      if (!found) lookup(name, options, callback);
      else if (found.length > 0) setImmediate(callback, null, found);
    };
    mock.method(dns, "lookup", fake);
  });
  after(() => mock.restoreAll());

  /** Makes the node reachable at two IP addresses. */
  async function twoAddresses(t: TestContext, name: string) {
    const anyHost = await startLeader(t);
    const old = await relay(t, () => anyHost, "127.0.0.2");
    await relay(t, () => anyHost, "127.0.0.3", old.port);
    return { app: clientOf([`http://${name}:${old.port}`]), freezeFirst: old.freeze };
  }

  test("leads to its second address if the first is frozen", limit, async (t) => {
    const { app, freezeFirst } = await twoAddresses(t, "several.test");
    records.set("several.test", ["127.0.0.2", "127.0.0.3"]);
    freezeFirst();
    await app.submit("any", null, { signal: t.signal });
    await Promise.all([1, 2, 3].map(() => assert.rejects(app.get("missing"), { code: "NotFound" })));
  });

  test("is followed to its new address, although the pooled connections seem open", limit, async (t) => {
    const { app, freezeFirst } = await twoAddresses(t, "moved.test");
    records.set("moved.test", ["127.0.0.2"]);
    const { id } = await app.submit("any");
    const get = () => Promise.all([1, 2, 3].map(() => app.get(id, { signal: t.signal })));
    await get();
    freezeFirst();
    records.set("moved.test", ["127.0.0.3"]);
    await app.cancel(id, { signal: t.signal });
    await get();
  });

  test("is looked up again while a dial hangs", limit, async (t) => {
    const { app } = await twoAddresses(t, "late.test");
    records.set("late.test", []);
    const submitted = app.submit("any", null, { signal: t.signal });
    await sleep(100);
    records.set("late.test", ["127.0.0.3"]);
    await submitted;
  });

  test("with a slow resolver is looked up once for all probes", limit, async (t) => {
    records.set("slow.test", []);
    let probes = 0;
    const silent = await proxy(t, node(), () => never);
    const leaderless = await proxy(t, node(), (call) => {
      probes++;
      return forwardAs("c", { leader_id: "" }, call);
    });
    const stop = new AbortController();
    const got = clientOf([silent, "http://slow.test:1", leaderless]).get("any", { signal: stop.signal });
    await eventually(() => probes >= 4);
    stop.abort();
    await assert.rejects(got);
    assert.equal(lookedUp.filter((name) => name === "slow.test").length, 1);
  });
});

void suite("a request", { concurrency: true }, () => {
  test("stays with a silent leader that is not deposed", limit, async (t) => {
    const asked: string[] = [];
    const leader = await proxy(t, node(), async (call) => {
      await eventually(() => asked.length >= 4);
      return forwardAs("a", first, call);
    });
    const follower = await proxy(t, node(), (call) => {
      asked.push(call.method);
      return forwardAs("b", first, call);
    });
    await clientOf([leader, follower]).submit("any");
    assert.deepEqual(new Set(asked), new Set([probe]));
  });

  /** Starts a node that holds calls, and aborts the caller's signal as soon as a call arrives. */
  async function impatientlyCalled(t: TestContext, respondToProbe: (call: Proxied) => Promise<Response>) {
    let caller = new AbortController();
    const url = await proxy(t, node(), (call) => {
      if (call.method === probe) return respondToProbe(call);
      caller.abort();
      return never;
    });
    const isGivenUp = (send: (options: { signal: AbortSignal }) => Promise<unknown>) => {
      caller = new AbortController();
      return send({ signal: caller.signal }).then(
        () => false,
        () => true,
      );
    };
    return { url, isGivenUp };
  }

  test("that is given up leaves a silent leader only when it is deposed", limit, async (t) => {
    const { url, isGivenUp } = await impatientlyCalled(t, () => never);
    let asked = 0;
    let answer = first;
    const other = await proxy(t, node(), (call) => {
      asked++;
      return forwardAs("b", answer, call);
    });
    const app = clientOf([url, other]);
    const submit = () => isGivenUp((options) => app.submit("any", null, options));
    await eventually(async () => {
      assert.ok(await submit());
      return asked >= 3;
    });
    answer = second;
    await eventually(async () => !(await submit()));
  });

  test("that is given up causes one probe of a node that responds, and a long poll none", limit, async (t) => {
    let probes = 0;
    const { url, isGivenUp } = await impatientlyCalled(t, (call) => {
      probes++;
      return forwardAs("a", first, call);
    });
    const polled = await impatientlyCalled(t, () => {
      probes++;
      return never;
    });
    assert.ok(await polled.isGivenUp((options) => clientOf([polled.url]).wait("any", options)));
    assert.ok(await isGivenUp((options) => clientOf([url]).get("any", options)));
    await eventually(() => probes > 0);
    await sleep(1500); // no event marks the absence of probes
    assert.equal(probes, 1);
  });

  test("that is given up keeps the process alive only for a while", limit, async (t) => {
    const silent = await relay(t, node);
    silent.freeze();
    const program = `
      const { Holdfast } = await import(${JSON.stringify(import.meta.resolve("holdfast-sdk"))});
      globalThis.setInterval = () => setTimeout(() => undefined, 1e6); // a probe never times out
      await new Holdfast().get("any", { signal: AbortSignal.timeout(100) }).catch(() => undefined);
      setTimeout(() => undefined, 1500); // the probes begin meanwhile`;
    const options = { env: { HOLDFAST_HTTP: silent.url }, signal: t.signal };
    await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], options);
  });

  test("leaves a silent follower", limit, async (t) => {
    const follower = await proxy(t, node(), () => never);
    await clientOf([follower, await startLeader(t)]).submit("any", null, { signal: t.signal });
  });

  test("leaves a node that has lost its leader", limit, async (t) => {
    const cutOff = await proxy(t, node(), (call) =>
      call.method === probe ? forwardAs("b", { ...first, last_contact_ms: 1000 }, call) : never,
    );
    await clientOf([cutOff, await startLeader(t)]).submit("any", null, { signal: t.signal });
  });

  test("leaves a node once another names a new leader without a term", limit, async (t) => {
    let frozen = false;
    const leader = await proxy(t, node(), (call) => (frozen ? never : forwardAs(undefined, first, call)));
    const follower = await proxy(t, node(), (call) => forwardAs(undefined, { ...second, term: 0 }, call));
    const app = clientOf([leader, follower]);
    await app.submit("any");
    frozen = true;
    await app.submit("any", null, { signal: t.signal });
  });

  test("that a follower has failed leaves the frozen leader at the next address", limit, async (t) => {
    let failures = 0;
    const follower = await proxy(t, node(), (call) => {
      if (call.method === probe) return forwardAs("c", second, call);
      if (call.method !== "CancelJob" || failures++ > 0) return forwardAs("c", first, call);
      const headers = { "holdfast-answer": JSON.stringify({ cluster_id: "", leader_id: "a", term: 0 }) };
      const error = { code: "OutcomeUnknown", message: "no response arrived", definite: false };
      return Promise.resolve(Response.json(error, { status: 500, headers }));
    });
    const app = clientOf([follower, await proxy(t, node(), () => never)]);
    await app.cancel((await app.submit("any")).id, { signal: t.signal });
  });

  test("does not move to another cluster", limit, async (t) => {
    const asked: string[] = [];
    let slow = false;
    const own = await proxy(t, node(), async (call) => {
      await eventually(() => !slow || asked.length >= 3);
      return forwardAs("a", first, call);
    });
    const other = await proxy(t, node(), (call) => {
      asked.push(call.method);
      return forwardAs("b", { ...second, cluster_id: "other" }, call);
    });
    const app = clientOf([own, other]);
    await app.submit("any");
    slow = true;
    await app.submit("any");
    assert.deepEqual(new Set(asked), new Set([probe]));
  });

  test("of an earlier term is repeated while a load balancer serves others", limit, async (t) => {
    const stuck = deferred();
    let answer = first;
    const balancer = await proxy(t, node(), (call) => {
      if (call.method !== "CancelJob" || answer === second) return forwardAs("c", answer, call);
      answer = second;
      stuck.resolve();
      return never;
    });
    const app = clientOf([balancer]);
    const { id } = await app.submit("any");
    const canceled = app.cancel(id, { signal: t.signal });
    await stuck.promise;
    await eventually(async () => (await app.get(id)).state !== "running");
    await canceled;
  });

  test("that has failed behind a load balancer is repeated on the probe's connection", limit, async (t) => {
    const probed = deferred();
    const failing = await proxy(t, node(), async () => {
      await probed.promise;
      await sleep(100); // between two probes, when their connection is idle
      return new Response("", { status: 503 });
    });
    const healthy = await proxy(t, node(), (call) => forwardAs("a", first, call).finally(() => probed.resolve()));
    const frozen = await proxy(t, node(), () => never);
    const backends = [failing, healthy];
    const balancer = await relay(t, () => backends.shift() ?? frozen);
    await clientOf([balancer.url]).submit("any", null, { signal: t.signal });
  });

  test("is not harmed by a gateway that forbids probes", limit, async (t) => {
    const seen: string[] = [];
    const gateway = await proxy(t, node(), async ({ method, forward }) => {
      seen.push(method);
      if (method === probe) return new Response("forbidden", { status: 403 });
      await eventually(() => seen.length > 3);
      return forward();
    });
    await clientOf([gateway, await startLeader(t)]).submit("any");
    assert.deepEqual(seen.slice(0, 4), ["SubmitJobs", probe, probe, probe]);
  });

  test("that uploads a value is never abandoned", limit, async (t) => {
    const seen: string[] = [];
    const slow = await proxy(t, node(), async ({ method }) => {
      if (method === "BeginUpload") return Response.json({ upload_id: "1" });
      if (seen.push(method) > 1) return never;
      await sleep(2000);
      return Response.json({ code: "Corrupt", message: "the upload's own", definite: true }, { status: 400 });
    });
    await assert.rejects(clientOf([slow, await startLeader(t)]).submit("any", "x".repeat(2 << 20)), /the upload's own/);
  });

  test("that is a long poll causes at most one probe in three seconds, with all others", limit, async (t) => {
    const probedAt: number[] = [];
    const url = await proxy(t, node(), ({ method, forward }) => {
      if (method === probe) probedAt.push(performance.now());
      return forward();
    });
    const { app, kind } = new Fixture(t, [url]);
    const { id } = await app.submit(kind);
    const startedAt = performance.now();
    const waits = [app.wait(id), app.follow(id, "a").next(), app.follow(id, "b").next()];
    await eventually(() => probedAt.length >= 2);
    await call(node(), "CancelJob", { job_id: id });
    await Promise.all(waits);
    assert.ok((probedAt[1] ?? 0) - startedAt >= 6000);
  });

  test("leaves no probe that keeps the process alive", limit, async (t) => {
    const silent = await relay(t, node);
    silent.freeze();
    const program = `
      const { Holdfast } = await import(${JSON.stringify(import.meta.resolve("holdfast-sdk"))});
      globalThis.setInterval = () => setTimeout(() => undefined, 1e6); // a probe never times out
      await new Holdfast().submit("any");`;
    const options = { env: { HOLDFAST_HTTP: `${silent.url},${await startLeader(t)}` }, signal: t.signal };
    await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], options);
  });
});

test("a blocked event loop causes no probe", limit, async (t) => {
  const seen: string[] = [];
  const url = await proxy(t, node(), async ({ method }) => {
    seen.push(method);
    block(1500);
    await sleep(1);
    return Response.json({ code: "NotFound", message: "no such job", definite: true }, { status: 404 });
  });
  const app = clientOf([url]);
  for (let i = 0; i < 2; i++) await assert.rejects(app.get("missing"), { code: "NotFound" });
  assert.deepEqual(seen, ["GetJob", "GetJob"]);
});
