// The wait of a step for its permit. Spec 13.6.
import type { Meter } from "../jobs/permits.js";
import { Parked } from "../runtime/aborts.js";
import type { Attempt } from "./attempt.js";
import { clearance } from "./calls.js";
import type { Context } from "./context.js";
import { Order, type Ticket } from "./order.js";

interface Applicant {
  readonly path: string;
  readonly ticket: Ticket;
  readonly meter: Meter;
  /** The function has made calls in an earlier run. */
  readonly resumes: boolean;
  /** Does everything else that precedes a run, so that nothing is left to do after the grant. */
  readonly ready: () => Promise<void>;
}

/**
 * @internal Reports whether the function may start, which it then has to do at once. Otherwise the step
 * has an outcome, its wait was interrupted, or it has to wait again. The caller releases the meter in any case.
 */
export async function awaitPermit(attempt: Attempt, caller: Context, applicant: Applicant): Promise<boolean> {
  const { path, ticket, meter, resumes } = applicant;
  const { cancellation, exchange, journal } = attempt;
  // A canceled function is entered only to clean up, so the cancellation must not end its wait.
  const cleansUp = resumes && caller.signal.aborted && cancellation.reason !== undefined;
  const context = cleansUp ? { ...caller, signal: attempt.cleanupSignal } : caller;
  const isInterrupted = () => context.signal.aborted;
  // A strict function repeats its calls before it receives a cancellation.
  const catchesUp = () => resumes && cancellation.pending;
  // The drain timeout could cut off the only run. An at-most-once or canceled job may get no other attempt.
  const mayHandBack = meter.needs?.once === true && !attempt.job.confirm_start;
  const handsBack = () => mayHandBack && attempt.host.draining() && cancellation.requested === undefined;
  try {
    if (!isInterrupted() && !catchesUp()) await clearance(attempt, context, ticket);
    await applicant.ready();
    attempt.proceed();
    if (isInterrupted()) return false;
    const catchingUp = catchesUp();
    const cleanup = cleansUp || catchingUp || attempt.replay.isCleanup(ticket.order, path);
    // A node ignores the changes in a repeated request.
    const outdated = () => !catchingUp && catchesUp();
    if (resumes) cancellation.resuming.set(path, new Order(attempt.rules, path, ticket, performance.now()));
    await exchange.wait({
      wait: { path },
      context,
      outdated,
      handsBack,
      permit: { meter, cleanup, after: journal.lastFailure?.path },
    });
    if (context.frame.abandoned) throw new Parked();
  } catch (error) {
    if (error instanceof Parked) attempt.warnings.ifDropped(context.frame, path, "did not run");
    throw error;
  } finally {
    cancellation.resuming.delete(path);
    // A cancellation may have been waiting for a step that is denied.
    attempt.delivery.schedule();
  }
  if (journal.outcome(path)) meter.clear(); // it was denied
  return meter.granted && !handsBack() && !isInterrupted() && (resumes || !cancellation.pending);
}
