// A job that waits for room in the state or for the value store gives up its slot. Spec 9.4.
import type { Transfers } from "../jobs/transfers.js";
import { stringify } from "../values/json.js";
import type { Delivery } from "./delivery.js";
import type { AttemptState } from "./state.js";

const patienceMs = 1000;

export function hasWaited({ job, rules }: AttemptState, transfers: Transfers, waitedMs: number): boolean {
  // Jobs that come back only to find the same obstacle would together keep all slots busy.
  const probing = job.attempt > 1 && !transfers.succeeded;
  // An attempt that times out counts as a failure, and the next retry may be a second away.
  const hurried = rules.timeoutAt - performance.now() < 2 * patienceMs;
  return probing || hurried || waitedMs >= patienceMs;
}

/** Reports whether an attempt without a running step has nothing to lose. */
export function mayYield(attempt: AttemptState, delivery: Delivery): boolean {
  const { job, exchange } = attempt;
  const { frame } = attempt.root;
  if (attempt.halted || job.confirm_start || frame.returned || frame.unsent.length > 0 || exchange.holdsWork)
    return false;
  // Only a strict handler unwinds. Any other may hold a lock, except where it expects to be suspended.
  const onlyWaits = exchange.waiters.length > 0 && attempt.steps.size === 0 && delivery.empty;
  return attempt.rules.strict || !frame.entered || onlyWaits;
}

/** Counts all the large values of the job, because its handler may have retained them. */
export function heldBytes({ job, journal, exchange, root, steps }: AttemptState): number {
  const sizes = [
    job.large_input?.size ?? stringify({ input: job.input }).length,
    ...journal.calls.map((call) => call.large_value?.size ?? stringify(call).length),
    ...[root.frame, ...steps].map((frame) => frame.resultBytes),
  ];
  return sizes.reduce((sum, size) => sum + size, exchange.unstoredBytes);
}
