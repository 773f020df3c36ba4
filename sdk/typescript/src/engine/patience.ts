import type { Journal } from "../jobs/journal.js";
import type * as wire from "../values/wire.js";
import type { Delays } from "./delays.js";

/**
 * The short delays of spec 9.3, for outcomes that the trace cannot order: they wait a little for earlier
 * ones that the handler has not reached. Failures wait longer, because their order decides the job's error.
 */
export class Patience {
  readonly #journal: Journal;
  readonly #delays: Delays;
  /** Both lists have the earliest outcome last. */
  readonly #outcomes: wire.Call[];
  readonly #failures: wire.Call[];
  #until: number | undefined;

  constructor(journal: Journal, delays: Delays) {
    this.#journal = journal;
    this.#delays = delays;
    this.#outcomes = journal.inherited.toReversed();
    this.#failures = this.#outcomes.filter((call) => call.error);
  }

  /** Returns until when the outcome that is next has to wait. */
  until({ error, sequence }: wire.Call, now: number): number {
    const afterFailure = error !== undefined && this.#precedes(this.#failures, sequence);
    if (afterFailure || this.#precedes(this.#outcomes, sequence)) {
      this.#until ??= now + (afterFailure ? this.#delays.failurePatienceMs : this.#delays.successPatienceMs);
      if (now < this.#until) return this.#until;
      // A removed step delays a replay only once.
      for (const calls of afterFailure ? [this.#outcomes, this.#failures] : [this.#outcomes]) {
        while (this.#precedes(calls, sequence)) calls.pop();
      }
    }
    this.#until = undefined;
    return 0;
  }

  /** Reports whether one of the calls is unreached and earlier than `sequence`. */
  #precedes(calls: wire.Call[], sequence: number): boolean {
    for (let first; (first = calls.at(-1)); calls.pop()) {
      if (this.#journal.unreached.has(first.path)) return first.sequence < sequence;
    }
    return false;
  }
}
