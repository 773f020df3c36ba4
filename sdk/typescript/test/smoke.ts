// Tests the built package on another runtime, whose command is the arguments: `node build/test/smoke.js deno run -A`.
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { text } from "node:stream/consumers";
import { test, type TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import { startCluster } from "holdfast-sdk/testing";
import { behindProxy, runApplication } from "./forward-proxy.js";

const [command = process.execPath, ...flags] = process.argv.slice(2);
const program = fileURLToPath(new URL("smoke-program.js", import.meta.url));
const limit = { timeout: 120_000 };

function start(t: TestContext, mode: string, node = "") {
  const env = { ...process.env, HOLDFAST_HTTP: node, DENO_NO_UPDATE_CHECK: "1", DO_NOT_TRACK: "1", NO_COLOR: "1" };
  const child = spawn(command, [...flags, program, mode], { env, signal: t.signal });
  const ended = Promise.all([once(child, "exit"), text(child.stderr)]);
  return { child, ended: ended.then(([, errors]) => ({ code: child.exitCode, errors })) };
}

async function startNode(t: TestContext): Promise<string> {
  const cluster = await startCluster();
  t.after(() => cluster.stop());
  return cluster.nodes[0] ?? "";
}

test("every entry point loads, and jobs run with and without a version", limit, async (t) => {
  const { code, errors } = await start(t, "jobs").ended;
  assert.equal(code, 0, errors);
});

test("a workflow replays, and its mistakes are detected", limit, async (t) => {
  const { code, errors } = await start(t, "workflows").ended;
  assert.equal(code, 0, errors);
});

test("a lock outlasts a blocked event loop, and does not prevent an exit", limit, async (t) => {
  const { child, ended } = start(t, "locks", await startNode(t));
  const output = await text(child.stdout);
  const { code, errors } = await ended;
  assert.deepEqual([code, output], [0, "true\n"], errors);
});

for (const scheme of ["http", "https"] as const) {
  test(`callers, workers and locks use the environment's proxy for ${scheme}`, limit, async (t) => {
    const { env, counts } = await behindProxy(t, await startNode(t), scheme);
    const optIn = command === process.execPath ? ["--use-env-proxy"] : [];
    await runApplication(t, [command, ...flags, ...optIn], env);
    assert.equal(counts.direct, 0);
  });
}

test("SIGTERM shuts a worker down gracefully", limit, async (t) => {
  const { child, ended } = start(t, "shutdown", await startNode(t));
  const lines = [];
  for await (const line of createInterface(child.stdout)) {
    if (line === "started") child.kill("SIGTERM");
    lines.push(line);
  }
  const { code, errors } = await ended;
  assert.deepEqual([code, lines], [0, ["started", "completed"]], errors);
});

test("the application's own unhandled rejection still ends the process", limit, async (t) => {
  const { code, errors } = await start(t, "rejection", await startNode(t)).ended;
  assert.equal(code, 1);
  assert.match(errors, /Error: the application's own|error: the application's own/);
});

test("the application's listener for uncaught exceptions gets its unhandled rejection", limit, async (t) => {
  const { code, errors } = await start(t, "caught", await startNode(t)).ended;
  assert.equal(code, 7, errors);
});
