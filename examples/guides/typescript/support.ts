// `npm run guides` in sdk/typescript runs these files, one after another, against one real node. A job ID may
// therefore be used only once, and a test leaves no unfinished job, schedule or limit behind.
import { execFile } from "node:child_process";
import { after, before } from "node:test";
import { promisify } from "node:util";
import type { Holdfast, WorkerOptions } from "holdfast-sdk";

if (!process.env.HOLDFAST_GUIDES) throw new Error("run the guides' tests with `npm run guides` in sdk/typescript");

/** Runs the application's worker during the file's tests. Call it after the last handler is defined. */
export function work(app: Holdfast, options: WorkerOptions = {}): void {
  const shutdown = new AbortController();
  let worker: Promise<void> | undefined;
  before(() => {
    worker = app.work({ drainTimeoutMs: 0, ...options, signal: shutdown.signal });
  });
  after(async () => {
    shutdown.abort();
    await worker;
  });
}

/** Runs the `holdfast` command against the node, and returns its output. */
export async function holdfast(...args: string[]): Promise<string> {
  const { stdout } = await promisify(execFile)(process.env.HOLDFAST_BIN || "holdfast", args);
  return stdout;
}
