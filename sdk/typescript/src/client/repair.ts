// Continues and restarts jobs, as the CLI does.
import { setTimeout as sleep } from "node:timers/promises";
import type { CallOptions } from "../jobs/options.js";
import { jobOfRecord, type ProcessRecord } from "../jobs/record.js";
import { retryDelay } from "../runtime/time.js";
import { writeOnce } from "../transport/registry.js";
import type { Transport } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import type { Job } from "../values/job.js";

export interface RestartOptions extends CallOptions {
  /** It is recorded with the job. */
  reason?: string;
  /** Also reruns jobs and steps that must run at most once, which may repeat their effects. */
  includeOnce?: boolean;
  /** Proceeds even if that could resume work that was undone, or repeat an effect. */
  force?: boolean;
}

/** @internal */
export async function continueJob(
  transport: Transport,
  id: string,
  how: Record<string, unknown>,
  signal?: AbortSignal,
): Promise<Job> {
  if (typeof (how.force ?? false) !== "boolean") throw new TypeError("force must be true or false");
  if (!how.force) delete how.force; // a node of the previous release rejects the field
  const giveUpAt = performance.now() + transport.connection.retryForMs;
  for (let tries = 0; ; tries++) {
    try {
      return jobOfRecord(await writeOnce<ProcessRecord>(transport, "ContinueProcess", { process_id: id, how }, signal));
    } catch (error) {
      // The handler of a finished job, or of a child, may still be stopping. A failure handler may take hours.
      const busy = error instanceof HoldfastError && error.code === "Busy" && error.field !== "failure_handler";
      if (!busy || performance.now() >= giveUpAt) throw error;
    }
    // If the signal ends the sleep, the next try throws its reason.
    await sleep(retryDelay(tries), undefined, { signal }).catch(() => undefined);
  }
}
