import type { Journal } from "./journal.js";
import type * as wire from "./wire.js";

// How long an outcome waits for earlier ones that a slow branch of the handler has not reached. The wait is
// limited because the code may have changed. It is longer for failures, whose order decides the job's error.
const successPatienceMs = 50;
const failurePatienceMs = 1000;

/**
 * Hands outcomes to the handler in the order of the journal, and lets it react to each before the next.
 * Promise.all and Promise.race therefore settle in the same way in every replay.
 */
export class Delivery {
  readonly #journal: Journal;
  /** These three lists have the earliest outcome last. */
  readonly #queue: { call: wire.Call; deliver: () => void; loading: boolean }[] = [];
  readonly #outcomes: wire.Call[];
  readonly #failures: wire.Call[];
  #sorted = true;
  #scheduled = false;
  #patience: NodeJS.Timeout | undefined;

  constructor(journal: Journal) {
    this.#journal = journal;
    this.#outcomes = journal.inherited.toReversed();
    this.#failures = this.#outcomes.filter((call) => call.error);
  }

  get empty(): boolean {
    return this.#queue.length === 0;
  }

  /** Resolves when it is the turn of an outcome. Until `loading` has settled, it holds up the later ones. */
  turn(call: wire.Call, loading?: Promise<unknown>): Promise<void> {
    return new Promise((deliver) => {
      const entry = { call, deliver, loading: loading !== undefined };
      const loaded = () => {
        entry.loading = false;
        this.#schedule();
      };
      loading?.then(loaded, loaded);
      this.#queue.push(entry);
      this.#sorted = false;
      this.#schedule();
    });
  }

  #schedule(): void {
    if (this.#scheduled) return;
    this.#scheduled = true;
    // A tick that a microtask queues runs when no microtask is left. By then the handler has reacted to
    // the last outcome, and unlike with setImmediate, a long replay needs no turn of the event loop per step.
    queueMicrotask(() => process.nextTick(() => this.#next()));
  }

  #next(): void {
    this.#scheduled = false;
    if (!this.#sorted) this.#queue.sort((a, b) => b.call.sequence - a.call.sequence);
    this.#sorted = true;
    const head = this.#queue.at(-1);
    if (!head) return;
    const { error, sequence } = head.call;
    const behindFailure = error !== undefined && this.#precedes(this.#failures, sequence);
    if (behindFailure || this.#precedes(this.#outcomes, sequence)) {
      this.#patience ??= setTimeout(
        () => this.#passOver(behindFailure),
        behindFailure ? failurePatienceMs : successPatienceMs,
      );
      return;
    }
    clearTimeout(this.#patience);
    this.#patience = undefined;
    if (head.loading) return;
    this.#queue.pop();
    head.deliver();
    if (!this.empty) this.#schedule();
  }

  /** Reports whether one of the calls is unreached and earlier than `sequence`. */
  #precedes(calls: wire.Call[], sequence: number): boolean {
    for (let first; (first = calls.at(-1)); calls.pop()) {
      if (this.#journal.unreached.has(first.path)) return first.sequence < sequence;
    }
    return false;
  }

  /** Stops waiting for what precedes the next outcome, so that a removed step delays a replay only once. */
  #passOver(failures: boolean): void {
    const sequence = this.#queue.at(-1)?.call.sequence ?? 0;
    for (const calls of failures ? [this.#outcomes, this.#failures] : [this.#outcomes]) {
      while (this.#precedes(calls, sequence)) calls.pop();
    }
    this.#patience = undefined;
    this.#schedule();
  }
}
