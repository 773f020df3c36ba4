// A job that waits for room in the state or for the value store gives up its slot. Spec 9.4.
import type { AttemptState } from "./state.js";
import type { Transfers } from "./transfers.js";
import type * as wire from "./wire.js";

const patienceMs = 1000;
const delayMs = 1000;
const maxDelayMs = 10_000;

/** Reports whether an attempt without a running step has waited long enough, and has nothing to lose. */
export function mayYield(attempt: AttemptState, transfers: Transfers, waitedMs: number): boolean {
  const { job, exchange } = attempt;
  const { frame } = attempt.root;
  if (attempt.halted || job.confirm_start || frame.returned || frame.unsent.length > 0 || exchange.holdsWork)
    return false;
  // Jobs that come back only to find the same obstacle would together keep all slots busy.
  const probing = job.attempt > 1 && !transfers.succeeded;
  const loadsInput = job.large_input !== undefined && !transfers.succeeded;
  // Records are sent in the background, while the handler may be working outside of any step.
  return (frame.calls > 0 || loadsInput) && (probing || waitedMs >= patienceMs);
}

/** Returns the job to the queue with a delay, and without a failure. */
export function postponement(job: wire.Attempt): wire.Outcome {
  const retry_after_ms = Math.ceil(Math.min(job.attempt * delayMs, maxDelayMs) * (1 - Math.random() / 2));
  return { failure: { code: "", message: "", snooze: true, retry_after_ms } };
}
