// Sizes a worker's polls, and holds the jobs that it has leased ahead of its slots. ADR 0037.
import type * as wire from "../values/wire.js";
import type { HeldLease } from "./leases.js";

const maxJobsPerPoll = 100;
const maxExtraLeases = 400;
/** The rest of the extra leases is for the 256 loans that fit the budget of the slots. */
const maxPrefetched = 128;
const horizonMs = 20;
const maxWaitMs = 100;

/** The size of one poll: `slots` jobs can start at once, and `prefetch` more may wait. */
export interface Plan {
  readonly slots: number;
  readonly prefetch: number;
}

export interface Leased {
  readonly held: HeldLease;
  readonly job: wire.Attempt;
}

export class Prefetcher {
  readonly #concurrency: number;
  readonly #release: (held: HeldLease) => Promise<void>;
  readonly #queue: (Leased & { until: number })[] = [];
  readonly #releases = new Set<Promise<void>>();
  /** The moving average of the handlers' durations, or 0 before the first. */
  #meanRunMs = 0;
  /** The last poll got all the jobs that it asked for. */
  #backlog = false;
  #pausedUntil = -Infinity;

  constructor(concurrency: number, release: (held: HeldLease) => Promise<void>) {
    this.#concurrency = concurrency;
    this.#release = release;
  }

  noteRun(ms: number): void {
    this.#meanRunMs ||= ms;
    this.#meanRunMs += (ms - this.#meanRunMs) / 16;
  }

  /** Returns the poll that is due now, which is empty if there is none. */
  plan(freeSlots: number, loans: number, mayPrefetch: boolean): Plan {
    const held = this.#queue.length + this.#releases.size;
    const room = Math.min(maxJobsPerPoll, freeSlots + maxExtraLeases - loans - held);
    const slots = Math.max(0, Math.min(freeSlots, room));
    const window = mayPrefetch ? this.#window : 0;
    return { slots, prefetch: Math.max(0, Math.min(window - held, room - slots)) };
  }

  /** How many jobs may wait for a slot. */
  get #window(): number {
    if (!this.#backlog || this.#meanRunMs === 0 || performance.now() < this.#pausedUntil) return 0;
    return Math.min(maxPrefetched, Math.floor((this.#concurrency * horizonMs) / this.#meanRunMs));
  }

  /** Takes the jobs of a poll. It returns those that have slots, and holds the others. */
  polled({ slots, prefetch }: Plan, jobs: Leased[]): Leased[] {
    this.#backlog = jobs.length >= slots + prefetch;
    if (prefetch === 0) return jobs;
    const until = performance.now() + maxWaitMs;
    if (jobs.length > slots) {
      this.#queue.push(...jobs.slice(slots).map((leased) => ({ ...leased, until })));
      setTimeout(() => this.#releaseDue(until), maxWaitMs);
    } else {
      this.#pausedUntil = until; // the queue is empty, or its jobs cannot be prefetched
    }
    return jobs.slice(0, slots);
  }

  /** Returns up to `count` prefetched jobs, oldest first. */
  take(count: number): Leased[] {
    this.#releaseDue(performance.now());
    return this.#queue.splice(0, Math.max(count, 0));
  }

  /** Releases the jobs that are still held. */
  async close(): Promise<void> {
    this.#releaseDue(Infinity);
    await Promise.all(this.#releases);
  }

  #releaseDue(time: number): void {
    for (let first = this.#queue[0]; first && first.until <= time; first = this.#queue[0]) {
      this.#queue.shift();
      const release = this.#release(first.held);
      this.#releases.add(release);
      void release.then(() => this.#releases.delete(release));
      // The handlers that hold the slots are slower than the average says.
      this.#meanRunMs = Math.max(this.#meanRunMs, this.#concurrency * maxWaitMs);
    }
  }
}
