// Makes a native timer win its race again, although the loser has an outcome. Spec 9.12.
import { timerSlackMs } from "../runtime/time.js";
import type { Cancellation } from "./cancellation.js";
import type { Context } from "./context.js";
import { dueAt, longReplayMs, lostToTimer, type Order, type Ticket, tookMs } from "./order.js";
import type { Rival } from "./rivals.js";
import type { AttemptState } from "./state.js";

interface Outcome {
  readonly context: Context;
  readonly ticket: Ticket;
}

export class LostRaces {
  readonly #attempt: AttemptState;
  readonly #cancellation: Cancellation;
  readonly #onSkip: (ticket: Ticket) => void;
  readonly #wake: () => void;
  /** The outcomes that may still be waiting for a native timer. */
  readonly #losers = new WeakMap<Order, Outcome[]>();

  /** `onSkip` is called for an outcome whose timer the replay has no time for, and `wake` when one must not wait. */
  constructor(attempt: AttemptState, cancellation: Cancellation, onSkip: (ticket: Ticket) => void, wake: () => void) {
    this.#attempt = attempt;
    this.#cancellation = cancellation;
    this.#onSkip = onSkip;
    this.#wake = wake;
  }

  add({ context, ticket }: Outcome): void {
    if (!lostToTimer(ticket)) return;
    const losers = this.#losers.get(ticket.order) ?? [];
    this.#losers.set(ticket.order, losers);
    losers.push({ context, ticket });
  }

  /** Returns until when an outcome whose turn has come waits for its rival, or for that of a later one. */
  delayedUntil(outcome: Outcome, now: number): number {
    const { ticket } = outcome;
    const losers = this.#losers.get(ticket.order);
    if (!losers || this.#attempt.halted) return 0;
    const { rules } = this.#attempt;
    const lenientLimit = rules.strict ? Infinity : ticket.order.beganAt + longReplayMs;
    const limit = Math.min(rules.deadline, lenientLimit, this.#cancellation.deadline);
    const rival = this.#rivalOf(outcome, now);
    if (rival && rival.firesAt <= limit) return Math.max(rival.firesAt, now + timerSlackMs);
    if (rival) this.#onSkip(ticket);
    for (let loser = losers.at(-1); loser; loser = losers.at(-1)) {
      const awaited = this.#rivalOf(loser, now);
      if (awaited && awaited.firesAt <= limit) return Math.min(awaited.firesAt, dueBefore(outcome, loser.ticket));
      losers.pop();
    }
    return 0;
  }

  #rivalOf({ context, ticket: own }: Outcome, now: number): Rival | undefined {
    // A loop may race one future against a new timer in each round.
    const ticket = own.order.firstLike(own);
    // A timer that is refreshed may never fire.
    if (now > dueAt(ticket) + this.#attempt.rules.delays.timeoutMs) return undefined;
    const rival = lostToTimer(ticket) ? context.frame.rivals.pendingWithin(ticket, tookMs(ticket)) : undefined;
    if (rival) rival.onFired = () => this.#precedeNextRival(context, ticket);
    return rival;
  }

  /**
   * After the event loop was blocked, a longer timeout would fire before a timer of our own. Otherwise there is no
   * hurry, and the winner may need a few more ticks.
   */
  #precedeNextRival({ frame }: Context, ticket: Ticket): void {
    const next = frame.rivals.pendingWithin(ticket, Infinity);
    if (next && next.firesAt <= performance.now() + timerSlackMs) this.#wake();
  }
}

/**
 * An outcome comes as long before that of a loser as it did, but is never slower. Otherwise its branch would run
 * ahead, and then use up its own timeouts waiting behind the loser.
 */
function dueBefore({ context, ticket }: Outcome, loser: Ticket): number {
  if (ticket.ended?.type !== "received" || !loser.ended) return 0;
  // On a busy event loop, it may have won against a timer that was due before it.
  const rivalAt = context.frame.rivals.pendingWithin(ticket, Infinity)?.firesAt ?? Infinity;
  return Math.min(dueAt(loser) - (loser.ended.at_ms - ticket.ended.at_ms), dueAt(ticket), rivalAt - 2 * timerSlackMs);
}
