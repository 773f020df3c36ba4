import { maxTimerMs } from "../runtime/time.js";
import type * as wire from "../values/wire.js";

/** A call that the handler has made although it had been idle for `idleMs`, and had seemed to wait. */
export interface Late extends wire.LateCall {
  readonly idleMs: number;
}

/** Stands for a late wait or report. A node takes an empty path for a wake without a call. */
export const unnamedCall = "work.unnamed";
/** Stands for a late call that the unwinding of the handler may have prevented. */
export const disturbedBranch = "work.unwinding";

/** Decides when a handler that does nothing but wait has its job suspended. Spec 9.14. */
export class Linger {
  readonly #lingerMs: number;
  readonly #beganAt = performance.now();
  readonly #elapsed: () => void;
  #idleSince: number | undefined;
  #timer: NodeJS.Timeout | undefined;
  /** The late call that has woken the job, until the handler makes it. */
  #expected: { path: string; until: number } | undefined;

  constructor(lingerMs: number, elapsed: () => void) {
    this.#lingerMs = lingerMs;
    this.#elapsed = elapsed;
  }

  get expected(): string | undefined {
    return this.#expected?.path;
  }

  expect({ path, at_ms }: wire.LateCall, timeoutMs: number): void {
    this.#expected = { path, until: path === disturbedBranch ? 0 : this.#beganAt + at_ms + timeoutMs };
  }

  /** Notes that the handler has done something. It returns what that is if the job has been suspended meanwhile. */
  interrupt(path: string): Late | undefined {
    if (path !== "" && path === this.#expected?.path) this.#expected = undefined;
    if (this.#idleSince === undefined) return undefined;
    const now = performance.now();
    const idleMs = now - this.#idleSince;
    this.#idleSince = undefined;
    return { path, at_ms: Math.ceil(now - this.#beganAt), idleMs };
  }

  /** Reports whether the handler has been idle for long enough. Otherwise it calls `elapsed` when that may be so. */
  check(idle: boolean): boolean {
    clearTimeout(this.#timer);
    if (!idle) {
      this.#idleSince = undefined;
      return false;
    }
    const now = performance.now();
    this.#idleSince ??= now;
    const leftMs = Math.max(this.#idleSince + this.#lingerMs, this.#expected?.until ?? 0) - now;
    if (leftMs > 0) this.#timer = setTimeout(this.#elapsed, Math.min(leftMs, maxTimerMs));
    return leftMs <= 0;
  }
}
