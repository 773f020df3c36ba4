// Continues and restarts jobs, as the CLI does.
import { setTimeout as sleep } from "node:timers/promises";
import { HoldfastError } from "./errors.js";
import type { Job } from "./job.js";
import type { CallOptions } from "./options.js";
import { jobOfRecord, type ProcessRecord } from "./record.js";
import { writeOnce } from "./registry.js";
import { retryDelay } from "./time.js";
import type { Transport } from "./transport.js";

export interface RestartOptions extends CallOptions {
  /** It is recorded with the job. */
  reason?: string;
  /** Also reruns jobs and steps that must run at most once, which may repeat their effects. */
  includeOnce?: boolean;
}

/** @internal */
export async function continueJob(transport: Transport, id: string, how: object, signal?: AbortSignal): Promise<Job> {
  const giveUpAt = performance.now() + transport.connection.retryForMs;
  for (let tries = 0; ; tries++) {
    try {
      return jobOfRecord(await writeOnce<ProcessRecord>(transport, "ContinueProcess", { process_id: id, how }, signal));
    } catch (error) {
      // The handler of a finished job, or of a child, may still be stopping.
      const busy = error instanceof HoldfastError && error.code === "Busy";
      if (!busy || performance.now() >= giveUpAt) throw error;
    }
    // If the signal ends the sleep, the next try throws its reason.
    await sleep(retryDelay(tries), undefined, { signal }).catch(() => undefined);
  }
}
