/**
 * An attempt that cannot be suspended lends its slot while it waits for a child, which may need it.
 * The attempts are identified by their keys.
 */
export class Slots {
  readonly #size: number;
  readonly #report: (lent: number) => void;
  readonly #running = new Set<number>();
  readonly #lent = new Set<number>();
  readonly #returning = new Map<number, () => void>();

  constructor(size: number, report: (lent: number) => void) {
    this.#size = size;
    this.#report = report;
  }

  take(key: number): void {
    this.#returning.delete(key);
    this.#running.add(key);
  }

  /** Takes a slot if one is free. Otherwise it calls `retry` when that may be so. */
  tryTake(key: number, retry: () => void): boolean {
    const free = this.#running.has(key) || this.#running.size < this.#size;
    if (free) this.take(key);
    else this.#returning.set(key, retry);
    return free;
  }

  setLent(key: number, lent: boolean): void {
    if (lent === this.#lent.has(key)) return;
    if (lent) {
      this.#lent.add(key);
      this.#vacate(key);
    } else {
      this.#lent.delete(key);
    }
    this.#report(this.#lent.size);
  }

  free(key: number): void {
    this.setLent(key, false);
    this.#returning.delete(key);
    this.#vacate(key);
  }

  #vacate(key: number): void {
    this.#running.delete(key);
    for (const retry of this.#returning.values()) retry();
  }
}
