// A branch that polls wakes its job again and again, and each replay starts a slower native branch anew.
// That branch may be invisible to the worker, so ever rarer attempts stay ever longer. Spec 9.14.
import { maxTimerMs } from "../runtime/time.js";
import { endsWithin } from "../runtime/timers.js";
import type { AttemptState } from "./state.js";

/** Jobs that wait only a few times never stay. */
const firstAttempt = 16;
/** How much longer an attempt stays if there is a sign of a native branch. */
const branchFactor = 10;
/** The shares of the attempt timeout after which a stay ends. Steps that begin during it need the rest. */
const shortShare = 1 / 8;
const longShare = 2 / 5;

/** Delays the suspension of attempts 16, 32, 64 and so on. All workers agree on that number. */
export class Stay {
  readonly #attempt: AttemptState;
  /** It is fixed when the job could first be suspended, so that a poll does not extend it. */
  #period: { from: number; until: number } | undefined;
  #timer: NodeJS.Timeout | undefined;

  static of(attempt: AttemptState): Stay | undefined {
    const number = attempt.job.attempt;
    return number >= firstAttempt && (number & (number - 1)) === 0 ? new Stay(attempt) : undefined;
  }

  private constructor(attempt: AttemptState) {
    this.#attempt = attempt;
  }

  /** Is called when the job could be suspended. If it has to stay, this arranges to look again. */
  holds(): boolean {
    this.stop();
    const { exchange, journal, job, host, rules } = this.#attempt;
    if (host.draining() || rules.canceled) return false;
    const now = performance.now();
    this.#period ??= { from: now, until: now + this.#branchMs() };
    const { from } = this.#period;
    const limit = (share: number) => rules.timeoutAt - (1 - share) * (job.timeout_ms ?? 0);
    // This is as long as the earlier attempts have lingered, in all.
    let until = Math.min(from + job.attempt * host.delays.lingerMs, limit(shortShare));
    const paths = exchange.waiters.flatMap(({ wait }) => wait.members ?? wait.path);
    // A child may need the slot.
    const awaitsChild = paths.some((path) => journal.get(path)?.type === "child");
    if (!awaitsChild) until = Math.max(until, Math.min(this.#period.until, limit(longShare)));
    // The timeout of a step would not have limited the suspension.
    for (const { context } of exchange.waiters) until = Math.min(until, (from + (context.timeout?.at ?? Infinity)) / 2);
    if (now >= until) return false;
    this.#timer = setTimeout(() => this.#attempt.changed(), Math.min(until - now, maxTimerMs));
    return true;
  }

  /** Returns how long to stay for a branch of which there is a sign, or 0. */
  #branchMs(): number {
    const { job, host, root } = this.#attempt;
    const ms = branchFactor * job.attempt * host.delays.lingerMs;
    return host.disturbed || root.frame.timers.pending.some((timer) => endsWithin(timer, ms)) ? ms : 0;
  }

  stop(): void {
    clearTimeout(this.#timer);
  }
}
