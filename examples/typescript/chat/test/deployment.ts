// Runs the example's processes, with a real node and a model that the caller controls.
import assert from "node:assert/strict";
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { globSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import type { Readable } from "node:stream";
import { Holdfast } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";
import { startModel } from "./model.ts";

const source = join(import.meta.dirname, "..");
const directory = mkdtempSync(join(tmpdir(), "chat-"));
const processes = new Map<string, ChildProcess>();
process.env.CHAT_DB = join(directory, "chat.db");

export const cluster = await startCluster();
export const app = new Holdfast({ nodes: cluster.nodes, env: {} });
export const model = await startModel();
export let origin = "";
let workerOutput = "";

export const refunds = () => workerOutput.match(/^refunding/gm)?.length ?? 0;

export async function kill(name: string) {
  const child = processes.get(name);
  processes.delete(name);
  if (child?.kill("SIGKILL")) await once(child, "close");
}

async function restart(name: string, cwd: string, variables?: NodeJS.ProcessEnv) {
  await kill(name);
  const env = {
    CHAT_DB: process.env.CHAT_DB,
    HOLDFAST_HTTP: cluster.nodes.join(),
    MODEL_URL: model.url,
    PORT: "0",
    ...variables,
  };
  const child = fork(`${name}.ts`, { cwd, env, execArgv: [], stdio: ["ignore", "pipe", "inherit", "ipc"] });
  processes.set(name, child);
  return child as ChildProcess & { stdout: Readable };
}

export async function startWeb() {
  const { stdout } = await restart("web", source);
  const line = String(await once(stdout, "data"));
  origin = /http:\S+/.exec(line)?.[0] ?? assert.fail(line);
}

/** Kills the worker, and starts one from an edited copy of the source. */
export async function deploy(edit = (code: string) => code, variables?: NodeJS.ProcessEnv) {
  const copy = mkdtempSync(join(directory, "worker-"));
  symlinkSync(join(source, "node_modules"), join(copy, "node_modules"));
  for (const file of globSync(["*.ts", "package.json"], { cwd: source })) {
    writeFileSync(join(copy, file), edit(readFileSync(join(source, file), "utf8")));
  }
  const worker = await restart("worker", copy, variables);
  worker.stdout.on("data", (text) => (workerOutput += String(text)));
  return worker;
}

export async function stopAll() {
  for (const name of processes.keys()) await kill(name);
  model.stop();
  await cluster.stop();
  rmSync(directory, { recursive: true });
}

export function userMessage(text: string, id: string = crypto.randomUUID()) {
  return { id, role: "user", parts: [{ type: "text", text }] };
}

export function jobsOf(chat: string) {
  return Array.fromAsync(app.jobs({ state: "any", labels: { chat }, order: "newest" }));
}

/** Opens a chat without a browser, by default for a new user. */
export async function newChat(session: string = crypto.randomUUID()) {
  const headers = { cookie: `chat_session=${session}`, "content-type": "application/json" };
  const { url } = await fetch(origin, { headers });
  const id = url.slice(url.lastIndexOf("/") + 1);

  function request(path: string, body?: unknown, chat = id) {
    return fetch(`${origin}/chats/${chat}${path}`, {
      method: body ? "POST" : "GET",
      headers,
      body: JSON.stringify(body),
    });
  }

  /** Runs a whole turn, and returns the messages of its last model request. */
  async function exchange(text: string, { tool = "", reply = "OK", tokens = 1 } = {}) {
    const response = await request("/messages", userMessage(text));
    if (tool) (await model.next()).call(tool);
    const last = await model.next();
    last.finish(reply, tokens);
    assert.match(await response.text(), /"finishReason":"stop"/);
    return last.messages;
  }

  return { id, session, request, exchange };
}
