import { own } from "../jobs/rejections.js";
import type * as wire from "../values/wire.js";
import { type Order, positionOf, type Ticket } from "./order.js";
import type { AttemptState } from "./state.js";

/** Decides when the handler receives a cancel request. A strict replay gets it where its first run did. Spec 9.15. */
export class Cancellation {
  readonly #attempt: AttemptState;
  readonly #interrupt: AbortController;
  readonly #onRequest: () => void;
  /** The reason of the request, from when the worker knows of it. */
  requested: string | undefined;
  /** The same, from when the handler has received it. */
  reason: string | undefined;
  /** When the handler receives it at the latest, so that most of the time for its cleanup is left. */
  deadline = Infinity;
  /** By their paths, the steps that need a permit before they can repeat their calls. */
  readonly resuming = new Map<string, Order>();

  constructor(attempt: AttemptState, interrupt: AbortController, onRequest: () => void) {
    this.#attempt = attempt;
    this.#interrupt = interrupt;
    this.#onRequest = onRequest;
  }

  get pending(): boolean {
    return this.requested !== undefined && this.reason === undefined && !this.#attempt.halted;
  }

  /** `deadline` is that of the previous run, if the handler has restarted. */
  request(reason: string, deadline = Infinity): void {
    if (this.requested !== undefined) return;
    this.requested = reason;
    const { job, host } = this.#attempt;
    const patienceMs = job.cleanup_ms ? job.cleanup_ms / 4 : host.delays.timeoutMs;
    this.deadline = Math.min(deadline, performance.now() + patienceMs);
    if (this.awaited().length === 0) this.receive();
    this.#onRequest();
  }

  /** Returns the functions that have to catch up before the handler receives the request. */
  awaited(): Order[] {
    const { rules, root, steps } = this.#attempt;
    if (!this.pending || !rules.strict) return [];
    const position = rules.trace.canceled ?? Infinity;
    const orders = [...[root.frame, ...steps].map((frame) => frame.order), ...this.resuming.values()];
    return orders.filter(({ missing }) => missing !== undefined && missing.position < position);
  }

  /**
   * Returns the waits for the permits that the replay needs to catch up with a pending request. A node ends
   * no wait of a handler that has not received that, so these are sent alone, as if it had.
   */
  catchingUp(waits: readonly wire.Wait[] = []): wire.Wait[] {
    if (!this.pending) return [];
    return waits.filter(({ path, permit }) => permit?.cleanup && this.resuming.has(path));
  }

  /** Reports whether the handler has to receive the request before the outcome of a call. */
  precedes(ticket: Ticket): boolean {
    return this.pending && positionOf(ticket) > (this.#attempt.rules.trace.canceled ?? Infinity);
  }

  receiveIfDue(): boolean {
    if (!this.pending || this.awaited().length > 0) return false;
    this.receive();
    return true;
  }

  receive(): void {
    const reason = this.requested;
    if (reason === undefined || this.reason !== undefined) return;
    const early = this.awaited().length > 0;
    this.reason = reason;
    const { root, rules } = this.#attempt;
    if (early) this.#attempt.warn("replay was canceled before it had caught up; its cleanup may be incomplete");
    rules.canceled = true;
    rules.unordered = early || !rules.strict;
    root.frame.order.happen("canceled", "", performance.now());
    this.#interrupt.abort(own(new DOMException(`the job was canceled${reason && `: ${reason}`}`, "AbortError")));
    this.#attempt.expectStop("the cancellation");
    this.#attempt.changed();
  }
}
