import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import type { TestContext } from "node:test";
import { fileURLToPath } from "node:url";
import type { Holdfast, Lock, LockOptions, LockStatus } from "holdfast-sdk";
import { deferred, eventually } from "./helpers.js";

export const program = fileURLToPath(new URL("lock-program.js", import.meta.url));

export interface Program {
  child: ChildProcess;
  exited: Promise<unknown[]>;
  nextLine: () => Promise<unknown>;
  /** Resolves when the process has been reaped. */
  kill: () => Promise<unknown>;
}

export function start(t: TestContext, node: string, mode: string, name: string, options = {}, env = {}): Program {
  const child = spawn(process.execPath, [program, mode, name, JSON.stringify(options)], {
    env: { HOLDFAST_HTTP: node, HOLDFAST_MACHINE: process.env.HOLDFAST_MACHINE, ...env },
    stdio: ["ignore", "pipe", "inherit"],
  });
  const exited = once(child, "exit");
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  const kill = () => {
    child.kill("SIGKILL");
    return exited;
  };
  t.after(kill);
  return { child, exited, nextLine: async () => (await lines.next()).value, kill };
}

/** Holds a lock until the test ends, or until `release` is called, which settles as `withLock` does. */
export async function hold(t: TestContext, app: Holdfast, name: string, options: LockOptions = {}) {
  const granted = deferred<Lock>();
  const end = deferred();
  const ended = app.withLock(name, options, (lock) => {
    granted.resolve(lock);
    return end.promise;
  });
  const release = () => {
    end.resolve();
    return ended;
  };
  const lock = (await Promise.race([granted.promise, ended])) as Lock;
  t.after(() => release().catch(() => undefined));
  return { lock, release };
}

export async function statusOf(app: Holdfast, name: string): Promise<LockStatus | undefined> {
  for await (const status of app.listLocks({ name })) return status;
  return undefined;
}

export function queued(app: Holdfast, name: string, count: number): Promise<void> {
  return eventually(async () => (await statusOf(app, name))?.waiterCount === count);
}

/** The response of a node that rejects a call. */
export function rejection(code: string, message: string): Response {
  return Response.json({ code, message, definite: true }, { status: 400 });
}
