import { maxTimerMs } from "../runtime/time.js";

/** Admits a limited number of callers at once, in the order of their arrival. */
export class Semaphore {
  readonly #size: number;
  readonly #waiting = new Set<(admitted: boolean) => void>();
  #taken = 0;

  constructor(size: number) {
    this.#size = size;
  }

  get idle(): boolean {
    return this.#taken === 0;
  }

  get full(): boolean {
    return this.#taken === this.#size;
  }

  tryAcquire(): boolean {
    if (this.full) return false;
    this.#taken++;
    return true;
  }

  /** Returns false if the signal is aborted or the time has passed first. */
  async acquire(signal?: AbortSignal, timeoutMs = Infinity): Promise<boolean> {
    if (signal?.aborted) return false;
    if (this.tryAcquire()) return true;
    return new Promise((resolve) => {
      const settle = (admitted: boolean) => {
        this.#waiting.delete(settle);
        clearTimeout(timer);
        signal?.removeEventListener("abort", giveUp);
        resolve(admitted);
      };
      const giveUp = () => settle(false);
      const timer = timeoutMs <= maxTimerMs ? setTimeout(giveUp, timeoutMs) : undefined;
      signal?.addEventListener("abort", giveUp);
      this.#waiting.add(settle);
    });
  }

  release(): void {
    const [next] = this.#waiting;
    if (next) next(true);
    else this.#taken--;
  }

  async run<T>(task: () => Promise<T>, signal?: AbortSignal): Promise<T> {
    if (!(await this.acquire(signal))) throw signal?.reason;
    try {
      return await task();
    } finally {
      this.release();
    }
  }
}
