// A clock that jumps to its next timer whenever the engine is idle, so that a week passes at once.
import { setImmediate } from "node:timers";
import { Workflow } from "./engine.js";

export const day = 86_400_000;
const maxTicks = 200_000;

// A turn spans several immediates, but takes no simulated time.
let turnsInProgress = 0;
const takeTurn = Reflect.get(Workflow.prototype, "takeTurn");
Workflow.prototype.takeTurn = function (first) {
  turnsInProgress++;
  return takeTurn.call(this, first).finally(() => turnsInProgress--);
};

export class Clock {
  now = 1_000_000;
  /** The next one is last. */
  readonly #timers: { at: number; action?: () => void }[] = [];
  #held = false;

  /** Calls `action` later, unless the returned function is called. */
  after(ms: number, action?: () => void): () => void {
    const timer = { at: this.now + ms, action };
    if (ms < Infinity) this.#timers.splice(this.#timers.findLastIndex(({ at }) => at > timer.at) + 1, 0, timer);
    return () => (timer.action = undefined);
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      signal?.throwIfAborted();
      signal?.addEventListener("abort", () => reject(signal.reason as Error));
      this.after(ms, resolve);
    });
  }

  /** Lets no time pass until the immediates that have been scheduled so far have run. */
  hold(): void {
    this.#held = true;
  }

  /** Lets time pass until `isOver` returns true, or else resolves with the reason why it never will. */
  run(isOver: () => boolean): Promise<string | undefined> {
    return new Promise((resolve) => {
      let ticks = 0;
      const tick = () => {
        const isIdle = !this.#held && turnsInProgress === 0;
        this.#held = false;
        if (++ticks > maxTicks) resolve("it is busy for ever");
        else if (isIdle && isOver()) resolve(undefined);
        else if (isIdle && !this.#jump()) resolve("nothing can wake it");
        else setImmediate(tick);
      };
      setImmediate(tick);
    });
  }

  /** Fires the earliest timers, and returns false if there are none. */
  #jump(): boolean {
    const next = this.#timers.findLast(({ action }) => action);
    if (!next) return false;
    this.now = next.at;
    while ((this.#timers.at(-1)?.at ?? Infinity) <= this.now) this.#timers.pop()?.action?.();
    return true;
  }
}
