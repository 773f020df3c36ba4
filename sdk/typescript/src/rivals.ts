// Tracks the native timers that may be racing a call, so that a replay can let them win again. Spec 9.12.
import { promiseHooks } from "node:v8";
import type { Order, Ticket } from "./order.js";
import type { Reaction, Reactions } from "./reactions.js";
import { durationOf, isPending, isTimeout, type Timer } from "./timers.js";

/** The trace has whole milliseconds for both ends of a call. */
const roundingMs = 2;

export interface Rival {
  readonly ms: number;
  readonly firesAt: number;
  readonly timer: WeakRef<Timer>;
}

/** The timeouts that a function has started in one reaction. */
class Batch {
  /** Once they are sorted, the shortest is last. */
  readonly #pending: Rival[] = [];
  #sorted = true;
  /** The duration of the latest that may have won a race. */
  winnerMs: number | undefined;

  add(timer: Timer): void {
    const ms = durationOf(timer);
    this.#pending.push({ ms, firesAt: performance.now() + ms, timer: new WeakRef(timer) });
    this.#sorted = false;
  }

  pendingWithin(ms: number): Rival | undefined {
    if (!this.#sorted) this.#pending.sort((a, b) => b.ms - a.ms);
    this.#sorted = true;
    for (let rival = this.#pending.at(-1); rival && rival.ms <= ms; rival = this.#pending.at(-1)) {
      const timer = rival.timer.deref();
      if (timer && isPending(timer)) return rival;
      this.#pending.pop();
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
    const callback = timer._onTimeout.bind(timer);
    const reaction = this.#reactions.current;
    const batch = this.#batches.get(reaction) ?? new Batch();
    this.#batches.set(reaction, batch);
    batch.add(timer);
    const ms = durationOf(timer);
    // A timer that only logs, or that is cleared, decides no race, and a replay must not wait for it.
    timer._onTimeout = (...args: unknown[]) => {
      const races = reaction.hasCalled && this.#order.busy && ms !== batch.winnerMs;
      const stop = races ? promiseHooks.onSettled(() => (batch.winnerMs = ms)) : undefined;
      try {
        callback(...args);
      } finally {
        (stop as (() => void) | undefined)?.();
      }
    };
  }

  /** Returns the next rival of a call to fire, if that is no longer than `ms`. */
  pendingWithin({ reaction }: Ticket, ms: number): Rival | undefined {
    return this.#batches.get(reaction)?.pendingWithin(ms);
  }

  /**
   * If a rival may have won against a call, this returns when the call has ended for the trace. That is after
   * the rival, even if it began first, and before those that are pending, even if a busy event loop has delayed them.
   */
  lostAt(ticket: Ticket, now: number): number | undefined {
    const batch = this.#batches.get(ticket.reaction);
    if (batch?.winnerMs === undefined) return undefined;
    const elapsedMs = now - ticket.openedAt;
    const delayed = batch.pendingWithin(elapsedMs + roundingMs);
    const tookMs = delayed ? delayed.ms - roundingMs : elapsedMs;
    return ticket.openedAt + Math.max(tookMs, batch.winnerMs + roundingMs);
  }
}
