import assert from "node:assert/strict";
import { execFile, spawn } from "node:child_process";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { type ClientRequest, createServer as createHttpServer, type RequestListener } from "node:http";
import { createServer as createHttpsServer } from "node:https";
import { type AddressInfo, createServer, type Socket } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, before, test, type TestContext } from "node:test";
import tls from "node:tls";
import { promisify } from "node:util";
import { Holdfast, type HoldfastOptions, type Question, type Run } from "holdfast-sdk";
import { binary, eventually, failureJobOf } from "./helpers.js";

const directory = mkdtempSync(join(tmpdir(), "holdfast-tls-"));
const file = (name: string) => join(directory, name);
const ca = file("certs/ca.pem");
const identity = (name: string) => ({
  HOLDFAST_TLS_CA: ca,
  HOLDFAST_TLS_CERT: file(`certs/${name}.pem`),
  HOLDFAST_TLS_KEY: file(`certs/${name}-key.pem`),
});
let [grpc, http] = ["", ""];
let stopNode: (() => Promise<unknown>) | undefined;

async function holdfast(command: string, env = {}): Promise<string> {
  const options = { cwd: directory, env: { PATH: process.env.PATH, ...env } };
  return (await promisify(execFile)(binary, command.split(" "), options)).stdout;
}

async function createToken(name: string, kind: string, role = "app"): Promise<string> {
  const command = `token create --addrs ${grpc} --name ${name} --role ${role} --kinds ${kind} --output json`;
  return (JSON.parse(await holdfast(command, identity("operator"))) as { secret: string }).secret;
}

async function freeAddresses(): Promise<[string, string]> {
  const servers = [createServer().listen(0, "127.0.0.1"), createServer().listen(0, "127.0.0.1")];
  await Promise.all(servers.map((server) => once(server, "listening")));
  const addresses = servers.map((server) => `127.0.0.1:${(server.address() as AddressInfo).port}`);
  await Promise.all(servers.map((server) => once(server.close(), "close")));
  return addresses as [string, string];
}

function connect(env: Record<string, string>, options?: HoldfastOptions): Holdfast {
  return new Holdfast({ env: { HOLDFAST_HTTP: http, ...env }, logger: { warn: () => undefined }, ...options });
}

function work(t: TestContext, app: Holdfast): void {
  const shutdown = new AbortController();
  const worker = app.work({ drainTimeoutMs: 0, signal: shutdown.signal });
  t.after(() => {
    shutdown.abort();
    return worker;
  });
}

async function roundTrip(app: Holdfast, kind: string): Promise<void> {
  const large = "x".repeat(1 << 20);
  const job = app.job(kind, async (run, input: string) => {
    await run.stream("out").write("hello");
    return run.step("echo", () => input);
  });
  const shutdown = new AbortController();
  const worker = app.work({ signal: shutdown.signal });
  try {
    const { id } = await job.submit(large);
    assert.ok((await job.result(id)) === large);
    assert.equal((await app.follow(id, "out").next()).value?.text, "hello");
  } finally {
    shutdown.abort();
    await worker;
  }
}

before(async () => {
  [grpc, http] = await freeAddresses();
  await holdfast("cert init --dir certs --nodes n1=127.0.0.1");
  await holdfast("cert init --dir other --nodes n1=127.0.0.1");
  await holdfast("cert issue --dir certs --client mail --role app");
  const args = `serve --id n1 --data-dir data --addr ${grpc} --http-addr ${http} --peers n1=${grpc}`.split(" ");
  const node = spawn(binary, args, {
    cwd: directory,
    env: { PATH: process.env.PATH, ...identity("n1") },
    stdio: "ignore",
  });
  const exited = once(node, "exit");
  stopNode = () => (node.kill(), exited);
  await assert.rejects(connect(identity("mail")).get("missing"), { code: "NotFound" });
});

after(async () => {
  await stopNode?.();
  rmSync(directory, { recursive: true });
});

test("a client certificate authenticates clients and workers", async () => {
  await roundTrip(connect(identity("mail")), "mtls");
});

test("a client keeps its connection until its TLS files change", async (t) => {
  const keys = { cert: readFileSync(file("certs/n1.pem")), key: readFileSync(file("certs/n1-key.pem")) };
  const server = createHttpsServer({ ...keys, ca: readFileSync(ca), requestCert: true }, (_, response) => {
    response.writeHead(404).end(JSON.stringify({ code: "NotFound", definite: true }));
  });
  const callers: unknown[] = [];
  server.on("secureConnection", (socket) => callers.push(socket.getPeerCertificate().subject.CN));
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());

  const install = (name: string) => {
    copyFileSync(file(`certs/${name}.pem`), file("certs/current.pem"));
    copyFileSync(file(`certs/${name}-key.pem`), file("certs/current-key.pem"));
  };
  install("mail");
  const nodes = [`https://127.0.0.1:${(server.address() as AddressInfo).port}`];
  const app = connect(identity("current"), { nodes });
  let now = performance.now();
  t.mock.method(performance, "now", () => now);
  const callAfterReload = async () => {
    now += 2000;
    await assert.rejects(app.get("any"), { code: "NotFound" });
    await new Promise(setImmediate); // the agent returns the connection to its pool
  };

  await callAfterReload();
  await callAfterReload();
  assert.deepEqual(callers, ["mail"]);

  install("operator");
  await callAfterReload();
  await callAfterReload();
  assert.deepEqual(callers, ["mail", "operator"]);
});

test("an idle TLS connection is closed before the node would close it", async (t) => {
  let socket: Socket | null | undefined;
  const noteSocket = (message: unknown) => (socket = (message as { request: ClientRequest }).request.socket);
  subscribe("http.client.response.finish", noteSocket);
  t.after(() => unsubscribe("http.client.response.finish", noteSocket));
  await assert.rejects(connect(identity("mail")).get("missing"), { code: "NotFound" });
  await new Promise(setImmediate); // the agent returns the connection to its pool

  assert.equal(socket?.timeout, 30_000);
  // The timers of sockets cannot be mocked.
  socket.emit("timeout");
  assert.ok(socket.destroyed);
});

test("a node of another cluster is skipped, although it only rejects the token", async (t) => {
  const keys = { cert: readFileSync(file("certs/n1.pem")), key: readFileSync(file("certs/n1-key.pem")) };
  const server = createHttpsServer(keys, (request, response) => {
    const code = request.url?.endsWith("/DurabilityTier") ? "OtherCluster" : "Unauthenticated";
    response.writeHead(400).end(JSON.stringify({ code, definite: true }));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close());
  const other = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const status = await holdfast(`cluster status --addrs ${grpc} --output json`, identity("operator"));
  const { cluster_id: cluster } = JSON.parse(status) as { cluster_id: string };
  const env = { HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: await createToken("skipping", "external") };

  const app = connect(env, { nodes: [other, http], cluster });
  await assert.rejects(app.get("missing"), { code: "NotFound" });
  assert.equal(await app.withLock("locks/skipping", () => "done"), "done");
  await assert.rejects(connect(env, { nodes: [other], cluster }).get("missing"), { code: "OtherCluster" });
  const expired = connect({ ...env, HOLDFAST_TOKEN: "expired" }, { cluster });
  await assert.rejects(expired.withLock("locks/skipping", assert.ok), { code: "Unauthenticated" });
});

test("a lock of a kind that the token lacks fails with the node's message", async () => {
  const token = await createToken("locking", "mail");
  const app = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: token });
  await assert.rejects(app.withLock("locks/mail", assert.ok), { code: "PermissionDenied", message: /kind/ });
  assert.equal(await app.withLock("locks/mail", { kind: "mail" }, () => "done"), "done");
});

test("a node with a certificate from another CA is not trusted", async () => {
  const app = connect({ HOLDFAST_TLS_CA: file("other/ca.pem") }, { retryForMs: 0 });
  await assert.rejects(app.get("any"), /certificate/);
});

test("a token authenticates, and a worker for other kinds than its own stops", async () => {
  const env = { HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: await createToken("limited", "mail") };
  await roundTrip(connect(env), "mail");
  const other = connect(env);
  other.job("billing", () => null);
  await assert.rejects(other.work({ leaseTtlMs: 2000 }), { code: "PermissionDenied" });
  await assert.rejects(connect({ HOLDFAST_TLS_CA: ca }).get("any"), { code: "Unauthenticated" });
});

test("only an approver answers, in every round of a job and of a workflow", async (t) => {
  const app = connect(identity("mail"));
  const token = await createToken("finance", "refund,payout", "approver");
  const finance = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: token });
  const approvers = ["token/finance"];
  const ask = (run: Run) => run.ask("approve", { schema: Boolean, approvers, withinMs: 60_000 });
  const jobs = [app.job("refund", ask), app.workflow("payout", ask)];
  work(t, app);
  for (const job of jobs) {
    const { id } = await job.submit(null);
    for (const answer of ["perhaps", false]) {
      const open: Question[] = [];
      await eventually(async () => {
        for await (const question of finance.questions({ jobId: id })) open.push(question);
        return open.length > 0;
      });
      const question = open[0] as Question;
      assert.deepEqual(question.approvers, approvers);
      await assert.rejects(app.answer(question, true), { code: "PermissionDenied" });
      await finance.answer(question, answer);
    }
    assert.equal(await job.result(id), false);
    await assert.rejects(finance.get(id), { code: "PermissionDenied" });
    await assert.rejects(finance.submit(job.kind), { code: "PermissionDenied" });
  }
});

test("only an operator raises a locked budget", async () => {
  const app = connect(identity("mail"));
  const { id } = await app.submit("locked", null, { budget: { tokens: 1 }, lockBudget: true });
  await assert.rejects(app.raiseBudget(id, { tokens: 2 }), { code: "PermissionDenied" });
  await connect(identity("operator")).raiseBudget(id, { tokens: 3 });
  assert.deepEqual((await app.get(id)).budgets?.[0]?.total, { tokens: 4 });
});

test("a failure handler keeps its attempts while its token lacks the failed job's kind", async (t) => {
  const app = connect(identity("mail"));
  const warnings: string[] = [];
  const env = { HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: await createToken("narrow", "mark") };
  const worker = connect(env, { logger: { warn: (message) => warnings.push(message) } });
  const onFailure = worker.failureHandler("mark", () => null);
  work(t, worker);
  const { id } = await app.submit("video", null, { timeoutMs: 1, onFailure });
  const handlerId = await failureJobOf(app, id);
  await eventually(() => warnings.length > 0);
  assert.match(warnings.join(), /token for that job's kind/);
  await eventually(async () => (await app.get(handlerId)).view?.phase !== "running");
  const { state, failures } = await app.get(handlerId);
  assert.deepEqual([state, failures], ["running", 0]);
});

// Node has these functions from 22.19 and 24.5.
const trust = tls as { getCACertificates?: () => string[]; setDefaultCACertificates?: (pems: string[]) => void };

for (const when of ["before", "after"]) {
  test(`a worker trusts the default CA certificates that are set ${when} its start`, async (t) => {
    const { getCACertificates, setDefaultCACertificates } = trust;
    if (!getCACertificates || !setDefaultCACertificates) {
      t.skip("this version of Node cannot set them");
      return;
    }
    const initial = getCACertificates();
    t.after(() => setDefaultCACertificates(initial));
    const setCA = () => setDefaultCACertificates([readFileSync(ca, "utf8")]);
    const app = connect({ HOLDFAST_HTTP: `https://${http}`, HOLDFAST_TOKEN: await createToken(when, when) });
    const job = app.job(when, () => "trusted");
    const shutdown = new AbortController();
    if (when === "before") setCA();
    const worker = app.work({ signal: shutdown.signal });
    t.after(() => (shutdown.abort(), worker));
    if (when === "after") setCA();
    assert.equal(await job.result((await job.submit(null)).id), "trusted");
  });
}

test("a client with only a certificate trusts the default CA certificates that are set later", async (t) => {
  const initial = tls.getCACertificates();
  t.after(() => tls.setDefaultCACertificates(initial));
  const app = connect({ ...identity("mail"), HOLDFAST_TLS_CA: "" }, { retryForMs: 0 });
  await assert.rejects(app.get("missing"), /certificate/);

  tls.setDefaultCACertificates([readFileSync(ca, "utf8")]);
  const afterReload = performance.now() + 2000;
  t.mock.method(performance, "now", () => afterReload);
  await assert.rejects(app.get("missing"), { code: "NotFound" });
});

const encodings: Record<string, (text: string) => Buffer> = {
  "UTF-8": (text) => Buffer.from(text),
  "UTF-16LE": (text) => Buffer.from(text, "utf16le"),
  "UTF-16BE": (text) => Buffer.from(text, "utf16le").swap16(),
};
for (const [encoding, encode] of Object.entries(encodings)) {
  test(`files may be in ${encoding}, with a byte order mark and CRLF`, async () => {
    const saved = (name: string, text: string) => {
      writeFileSync(file(name), encode(`\ufeff${text.replaceAll("\n", "\r\n")}`));
      return file(name);
    };
    const copyOf = ([name, path]: [string, string]) => [name, saved(name, readFileSync(path, "utf8"))];
    const copies = Object.fromEntries(Object.entries(identity("mail")).map(copyOf)) as ReturnType<typeof identity>;
    await connect(copies).submit("saved");
    const tokenFile = saved("saved-token", `${await createToken(encoding.toLowerCase(), "saved")}\n`);
    await connect({ HOLDFAST_TLS_CA: copies.HOLDFAST_TLS_CA }, { tokenFile }).submit("saved");
  });
}

test("a file without PEM text is named", async () => {
  writeFileSync(file("unmarked.pem"), readFileSync(ca, "utf8"), "utf16le");
  const app = connect({ HOLDFAST_TLS_CA: file("unmarked.pem") });
  await assert.rejects(app.get("any"), /unmarked\.pem has no PEM block/);
});

test("a token file is read again", async () => {
  writeFileSync(file("token"), `${await createToken("old", "old")}\n`);
  const app = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN_FILE: file("token") });
  await assert.rejects(app.submit("new"), { code: "PermissionDenied" });
  writeFileSync(file("token"), await createToken("new", "new"));
  await eventually(() => app.submit("new").then(Boolean, () => false));
});

test("a call that began with a replaced token is repeated", async () => {
  const token = await createToken("rotated", "rotated");
  writeFileSync(file("rotated"), "revoked");
  const app = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN_FILE: file("rotated") });
  await assert.rejects(app.get("missing"), { code: "Unauthenticated" });
  // The file has just been read, so the next call begins with the old token.
  writeFileSync(file("rotated"), token);
  await assert.rejects(app.get("missing"), { code: "NotFound" });
});

test("an ID token with many groups reaches the node", async () => {
  const app = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: `a.${"b".repeat(20_000)}.c` });
  await assert.rejects(app.get("any"), /lacks --oidc-config/);
});

test("a token is neither sent in plaintext nor quoted in an error", async () => {
  await assert.rejects(connect({ HOLDFAST_TOKEN: "secret" }).get("any"), /must start with https/);
  const quoted = connect({ HOLDFAST_TLS_CA: ca, HOLDFAST_TOKEN: '"hunter2"' });
  await assert.rejects(
    quoted.get("any"),
    (error: Error) => /malformed/.test(error.message) && !error.message.includes("hunter2"),
  );
});

for (const scheme of ["http", "https"]) {
  test(`a client behind a load balancer leaves a node without a leader, over ${scheme}`, async (t) => {
    // The connections that exist when the node is cut off lead to it, and later ones to another node.
    const cutOff = new Set<unknown>();
    let healthy = true;
    const respond: RequestListener = ({ socket }, response) => {
      if (healthy) cutOff.add(socket);
      const [status, code] = !healthy && cutOff.has(socket) ? [503, "NoLeader"] : [404, "NotFound"];
      response.writeHead(status).end(JSON.stringify({ code, definite: true }));
    };
    const keys = { cert: readFileSync(file("certs/n1.pem")), key: readFileSync(file("certs/n1-key.pem")) };
    const server = scheme === "https" ? createHttpsServer(keys, respond) : createHttpServer(respond);
    await once(server.listen(0, "127.0.0.1"), "listening");
    t.after(() => server.close());
    const nodes = [`${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`];
    const app = connect(scheme === "https" ? { HOLDFAST_TLS_CA: ca } : {}, { nodes, retryForMs: 15_000 });
    const call = () => assert.rejects(app.get("any"), { code: "NotFound" });

    await Promise.all([call(), call()]);
    await new Promise(setImmediate); // the agent returns its connections to the pool
    healthy = false;
    await call();
  });
}
