// Tracks the native timers that may be racing a call, so that a replay can let them win again. Spec 9.12.
import { promiseHooks } from "../runtime/runtime.js";
import { afterMicrotasks } from "../runtime/time.js";
import { durationOf, isPending, isTimeout, type Timer } from "../runtime/timers.js";
import type { Order, Ticket } from "./order.js";
import type { Reaction, Reactions } from "./reactions.js";

/** The trace has whole milliseconds for both ends of a call. */
const roundingMs = 2;

/** Node reports a timer again when it is refreshed, and it must not get one wrapper after another. */
const callbacks = new WeakMap<Timer, (...args: unknown[]) => void>();

export interface Rival {
  readonly ms: number;
  readonly firesAt: number;
  readonly timer: WeakRef<Timer>;
  fired: boolean;
  /** Is called once the handler has reacted to the timer, and before any other timer fires. */
  onFired?: () => void;
}

/** The timeouts that a function has started in one reaction. */
class Batch {
  readonly #rivals: Rival[] = [];
  /** Once they are sorted, the indexes at which the searches resume. */
  #cursors: { pending: number; unfired: number } | undefined;
  /** The duration of the latest that may have won a race. */
  winnerMs: number | undefined;

  add(timer: Timer): Rival {
    const ms = durationOf(timer);
    const rival: Rival = { ms, firesAt: performance.now() + ms, timer: new WeakRef(timer), fired: false };
    this.#rivals.push(rival);
    this.#cursors = undefined;
    return rival;
  }

  get shortestPending(): Rival | undefined {
    return this.#shortest("pending", (rival) => {
      const timer = rival.timer.deref();
      return timer !== undefined && isPending(timer);
    });
  }

  /** It may have been cleared. One that is as long as the winner cannot be told from that. */
  get shortestUnfired(): Rival | undefined {
    return this.#shortest("unfired", ({ fired, ms }) => !fired && ms !== this.winnerMs);
  }

  #shortest(cursor: "pending" | "unfired", matches: (rival: Rival) => boolean): Rival | undefined {
    if (!this.#cursors) this.#rivals.sort((a, b) => a.ms - b.ms);
    const cursors = (this.#cursors ??= { pending: 0, unfired: 0 });
    for (; cursors[cursor] < this.#rivals.length; cursors[cursor]++) {
      const rival = this.#rivals[cursors[cursor]];
      if (rival && matches(rival)) return rival;
    }
    return undefined;
  }
}

/** The rivals of a call are the timeouts that its function has started together with it. */
export class Rivals {
  readonly #order: Order;
  readonly #reactions: Reactions;
  readonly #batches = new WeakMap<Reaction, Batch>();

  constructor(order: Order, reactions: Reactions) {
    this.#order = order;
    this.#reactions = reactions;
  }

  add(timer: Timer): void {
    // No hook shows what a timer does without slowing down every promise, so this wraps its private callback.
    if (typeof timer._onTimeout !== "function" || !isTimeout(timer)) return;
    const callback = callbacks.get(timer) ?? timer._onTimeout.bind(timer);
    callbacks.set(timer, callback);
    const reaction = this.#reactions.current;
    const batch = this.#batches.get(reaction) ?? new Batch();
    this.#batches.set(reaction, batch);
    const rival = batch.add(timer);
    const { ms } = rival;
    // A timer that only logs, or that is cleared, decides no race, and a replay must not wait for it.
    timer._onTimeout = (...args: unknown[]) => {
      rival.fired = true;
      const races = reaction.hasCalled && this.#order.busy && ms !== batch.winnerMs;
      // Without the hook, any timer may have won. To wait for it needlessly only slows a replay down.
      if (races && !promiseHooks) batch.winnerMs = ms;
      const stop = races ? promiseHooks?.onSettled(() => (batch.winnerMs = ms)) : undefined;
      try {
        callback(...args);
      } finally {
        (stop as (() => void) | undefined)?.();
        if (rival.onFired) afterMicrotasks(rival.onFired);
      }
    };
  }

  /** Returns the next rival of a call to fire, if that is no longer than `ms`. */
  pendingWithin({ reaction }: Ticket, ms: number): Rival | undefined {
    const rival = this.#batches.get(reaction)?.shortestPending;
    return rival && rival.ms <= ms ? rival : undefined;
  }

  /**
   * If a rival may have won against a call, this returns when the call has ended for the trace: after that rival,
   * and before those that have not fired. A replay must not wait for one that a busy event loop has delayed, or
   * that the function of a step has cleared.
   */
  lostAt(ticket: Ticket, now: number): number | undefined {
    const batch = this.#batches.get(ticket.reaction);
    if (batch?.winnerMs === undefined) return undefined;
    const unfiredMs = batch.shortestUnfired?.ms ?? Infinity;
    if (unfiredMs < batch.winnerMs) return undefined;
    const tookMs = Math.min(now - ticket.openedAt, unfiredMs - roundingMs);
    return ticket.openedAt + Math.max(tookMs, batch.winnerMs + roundingMs);
  }
}
