// Tracks the native timers of handlers. One that is pending may be racing a wait, and unwinding
// would reject that race before the timer can win it.
import { AsyncResource, createHook } from "node:async_hooks";
import { runtime } from "./runtime.js";

/**
 * Node has no public way to tell an interval from a timeout. That a timer was cleared shows only in a destroy
 * hook, which tracks the garbage collection of every promise. Without these fields a timer counts as pending,
 * which can delay the unwinding, but cannot strand a job.
 */
export type Timer = NodeJS.Timeout & { _destroyed?: boolean; _repeat?: number | null; _idleTimeout?: number };

const minPruneLength = 64;

/** A timer or request that starts in this context belongs to no caller's handler, workflow or trace. */
export const neutralContext = new AsyncResource("holdfast");

/** The timers that one function has started. */
export class Timers {
  /** Node retains a timer while it is pending. Afterwards, its callback must not keep the attempt in memory. */
  #timers: WeakRef<Timer>[] = [];
  #pruneAt = minPruneLength;

  add(timer: Timer): void {
    if (this.#timers.length >= this.#pruneAt) {
      this.#timers = this.pending.map((pending) => new WeakRef(pending));
      this.#pruneAt = Math.max(minPruneLength, 2 * this.#timers.length);
    }
    this.#timers.push(new WeakRef(timer));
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

/** Passes each new timer to `add`, until the returned function is called. */
export function trackTimers(add: (timer: Timer) => void): () => void {
  if (runtime !== "Node.js") return trackGlobalTimers(add);
  const init = (_id: number, type: string, _trigger: number, resource: object) => {
    if (type === "Timeout") add(resource as Timer);
  };
  const hook = createHook({ init, trackPromises: false }).enable();
  return () => hook.disable();
}

const trackers = new Set<(timer: Timer) => void>();
let wrapped = false;

/** Bun calls no async hooks, and Deno ignores a change of `_onTimeout`. This sees only the global functions. */
function trackGlobalTimers(add: (timer: Timer) => void): () => void {
  // Other code may wrap the wrappers, so they stay.
  if (!wrapped) {
    globalThis.setTimeout = new Proxy<typeof setTimeout>(setTimeout, { apply: startTracked });
    globalThis.setInterval = new Proxy<typeof setInterval>(setInterval, { apply: startTracked });
    wrapped = true;
  }
  trackers.add(add);
  return () => trackers.delete(add);
}

function startTracked(start: (...args: never[]) => unknown, _this: unknown, [callback, ...rest]: unknown[]): Timer {
  if (typeof callback !== "function") return Reflect.apply(start, undefined, [callback, ...rest]) as Timer;
  const fire = (...args: unknown[]) => timer._onTimeout(...args);
  const timer = Reflect.apply(start, undefined, [fire, ...rest]) as Timer;
  // Bun's own setter would drop the timer's async context.
  Object.defineProperty(timer, "_onTimeout", { value: callback, writable: true });
  for (const add of trackers) add(timer);
  return timer;
}
