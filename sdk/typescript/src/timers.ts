// Tracks the native timers of handlers. One that is pending may be racing a call, and neither unwinding
// nor a replay may decide that race before the timer can win it.
import { createHook } from "node:async_hooks";
import type { Reaction, Reactions } from "./reactions.js";

/**
 * Node has no public way to tell an interval from a timeout. That a timer was cleared shows only in a destroy
 * hook, which tracks the garbage collection of every promise. Without these fields a timer counts as pending,
 * which can delay the unwinding, but cannot strand a job.
 */
type Timer = NodeJS.Timeout & { _destroyed?: boolean; _repeat?: number | null; _idleTimeout?: number };

const minPruneLength = 64;
/** The trace has whole milliseconds for both ends of a call. */
const roundingMs = 2;

interface Rival {
  readonly ms: number;
  readonly firesAt: number;
  readonly timer: WeakRef<Timer>;
}

/** The timeouts that a function has started in one reaction, and that may thus be racing the calls of that. */
class Rivals {
  /** Once they are sorted, the shortest is last. */
  readonly #pending: Rival[] = [];
  #sorted = true;
  #shortestMs = Infinity;

  add(timer: Timer): void {
    const ms = durationOf(timer);
    this.#pending.push({ ms, firesAt: performance.now() + ms, timer: new WeakRef(timer) });
    this.#sorted = false;
    this.#shortestMs = Math.min(this.#shortestMs, ms);
  }

  /** Returns the next one to fire, if it is no longer than `ms`. */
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

  /**
   * If some have ended within `ms`, this returns a duration that separates them from those that are pending. It is
   * less than `ms` if a busy event loop has delayed one of those.
   */
  endedWithin(ms: number): number | undefined {
    const delayed = this.pendingWithin(ms + roundingMs);
    const endedMs = delayed ? delayed.ms - roundingMs : ms;
    return this.#shortestMs <= endedMs ? endedMs : undefined;
  }
}

/** The timers that one function has started. */
export class Timers {
  readonly #reactions: Reactions | undefined;
  readonly #rivals = new WeakMap<Reaction, Rivals>();
  /** Node retains a timer while it is pending. Afterwards, its callback must not keep the attempt in memory. */
  #timers: WeakRef<Timer>[] = [];
  #pruneAt = minPruneLength;

  constructor(reactions?: Reactions) {
    this.#reactions = reactions;
  }

  add(timer: Timer): void {
    if (this.#timers.length >= this.#pruneAt) {
      this.#timers = this.pending.map((pending) => new WeakRef(pending));
      this.#pruneAt = Math.max(minPruneLength, 2 * this.#timers.length);
    }
    this.#timers.push(new WeakRef(timer));
    if (!this.#reactions || !isTimeout(timer)) return;
    const { current } = this.#reactions;
    const rivals = this.#rivals.get(current) ?? new Rivals();
    this.#rivals.set(current, rivals);
    rivals.add(timer);
  }

  rivalsIn(reaction: Reaction): Rivals | undefined {
    return this.#rivals.get(reaction);
  }

  get pending(): Timer[] {
    return this.#timers.flatMap((timer) => timer.deref() ?? []).filter(isPending);
  }
}

export function isPending(timer: Timer): boolean {
  return timer._destroyed !== true;
}

/** An interval never ends, and usually belongs to background work. */
export function isTimeout(timer: Timer): boolean {
  return !timer._repeat;
}

export function durationOf(timer: Timer): number {
  return timer._idleTimeout ?? 0;
}

/** Reports whether a branch may be sleeping on the timer for at most `ms`. It would not have called `unref`. */
export function endsWithin(timer: Timer, ms: number): boolean {
  return isTimeout(timer) && timer.hasRef() && durationOf(timer) <= ms;
}

/** Adds each new timer to the `current` list, until the returned function is called. */
export function trackTimers(current: () => Timers | undefined): () => void {
  const init = (_id: number, type: string, _trigger: number, resource: object) => {
    if (type === "Timeout") current()?.add(resource as Timer);
  };
  // Versions of Node that do not know trackPromises have promise hooks anyway, for AsyncLocalStorage.
  const callbacks = { init, trackPromises: false };
  const hook = createHook(callbacks).enable();
  return () => hook.disable();
}
