import type { Attempt } from "./attempt.js";
import { type Context, type Frame, Parked } from "./context.js";
import { longReplayMs, type Order, positionOf, type Ticket, tookMs } from "./order.js";
import { Patience } from "./patience.js";
import { maxTimerMs } from "./time.js";
import type * as wire from "./wire.js";

interface Blocked {
  readonly context: Context;
  readonly path: string;
  readonly resolve: () => void;
  readonly reject: (error: Parked) => void;
}

interface Outcome extends Blocked {
  readonly ticket: Ticket;
  readonly call: wire.Call;
  readonly since: number;
  readonly notBefore: number;
  loading: boolean;
  /** It has been withheld while the event loop could run the handler's timers. */
  stalled: boolean;
}

/** A call that must not start yet. A wait has a ticket, and a new call has none. */
interface Held extends Blocked {
  readonly order: Order;
  readonly wait: Ticket | undefined;
}

/** The first thing that waits for the missing event of a function. */
export interface Waiter {
  readonly position: number;
  readonly path: string;
}

/**
 * Does the waiting that `Order` asks for. It hands the handler one outcome at a time, and lets it react to
 * each before the next, so Promise.all and Promise.race settle in the same way in every replay.
 */
export class Delivery {
  readonly #attempt: Attempt;
  readonly #patience: Patience;
  /** The earliest outcome is last. */
  readonly #queue: Outcome[] = [];
  #held: Held[] = [];
  #sorted = true;
  #scheduled = false;
  #timer: NodeJS.Timeout | undefined;
  #wakeAt = Infinity;
  /** The handler has finished reacting, so what it does now has another cause, such as a timer. */
  #idle = false;
  #deliveredOverdue = false;

  constructor(attempt: Attempt) {
    this.#attempt = attempt;
    this.#patience = new Patience(attempt.journal, attempt.host.delays);
  }

  get empty(): boolean {
    return this.#queue.length === 0 && !this.holding;
  }

  get holding(): boolean {
    return this.#held.length > 0;
  }

  /** Resolves when it is the turn of an outcome. Until `loading` has settled, it holds up the later ones. */
  turn(context: Context, ticket: Ticket, call: wire.Call, loading?: Promise<unknown>): Promise<void> {
    return new Promise((resolve, reject) => {
      const since = performance.now();
      const notBefore = this.#notBefore(ticket, since);
      const outcome: Outcome = {
        context,
        path: ticket.path,
        resolve,
        reject,
        ticket,
        call,
        since,
        notBefore,
        loading: loading !== undefined,
        stalled: false,
      };
      const loaded = () => {
        outcome.loading = false;
        this.schedule();
      };
      loading?.then(loaded, loaded);
      this.#queue.push(outcome);
      this.#sorted = false;
      this.schedule();
    });
  }

  #notBefore(ticket: Ticket, now: number): number {
    const { order, ended, untraced } = ticket;
    const { host, replay } = this.#attempt;
    if (!ended && !untraced) return 0;
    const paced = replay.paced && ended?.type === "received" ? order.beganAt + ended.at_ms : 0;
    if (!replay.rules.strict && paced > order.beganAt + longReplayMs) return 0;
    // A call that comes sooner than in the first run must not be paced beyond a timeout around it.
    const due = ticket.called ? Math.min(paced, now + tookMs(ticket)) : paced;
    return Math.max(due, now + Math.random() * host.delays.jitterMs);
  }

  /** Resolves when a new call may start, or a wait may be resolved, or when the context's signal is aborted. */
  hold(context: Context, order: Order, path: string, wait?: Ticket): Promise<void> {
    return new Promise((resolve, reject) => {
      this.#held.push({ context, path, resolve, reject, order, wait });
      this.schedule();
    });
  }

  /** The path of the first new call that is held. */
  get firstHeld(): string | undefined {
    return this.#held.find((held) => !held.wait)?.path;
  }

  /** An outcome has been withheld for so long that a native timeout around its call may have fired. */
  overdue(now: number): boolean {
    return this.#deliveredOverdue || this.#queue.some((outcome) => withheldTooLong(outcome, now));
  }

  /** Returns the outcomes that the handler may just have given up, because it acts without having got any. */
  struck(order: Order, now: number): { withheld: boolean; loading: boolean } {
    const own = this.#idle ? this.#queue.filter((outcome) => outcome.ticket.order === order) : [];
    return {
      withheld: own.some((outcome) => withheldTooLong(outcome, now)),
      loading: own.some(({ loading, ticket }) => loading && ticket.ended?.type === "received"),
    };
  }

  /** Reports whether a recorded call has come before an overdue outcome that preceded it. */
  overtakes(order: Order, position: number, now: number): boolean {
    const overtaken = ({ ticket }: Outcome) => ticket.order === order && positionOf(ticket) < position;
    return this.#idle && this.#queue.some((outcome) => overtaken(outcome) && withheldTooLong(outcome, now));
  }

  /** Reports whether the replay is what keeps a step's function from proceeding. */
  delays(frame: Frame): boolean {
    const inside = ({ context }: Blocked) => context.frame === frame || context.frame.isInside(frame);
    if (this.#queue.some((outcome) => inside(outcome) && outcome.ticket.ended?.type === "received")) return true;
    return frame.parent?.order.holder !== undefined && this.#held.some(inside);
  }

  /** Looks again at everything that waits. */
  schedule(): void {
    if (this.#scheduled || (this.empty && !this.#attempt.cancellation.pending && !this.#timer)) return;
    this.#scheduled = true;
    // A tick that a microtask queues runs when no microtask is left. By then the handler has reacted to
    // the last outcome, and unlike with setImmediate, a long replay needs no turn of the event loop per step.
    queueMicrotask(() => process.nextTick(() => this.#next()));
  }

  #next(): void {
    this.#scheduled = false;
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#wakeAt = Infinity;
    if (!this.#sorted) this.#queue.sort((a, b) => compare(b, a));
    this.#sorted = true;

    const now = performance.now();
    if (this.#attempt.halted) this.#parkBlocked(now);
    this.#idle = !this.#act(now);
    if (!this.#idle) {
      this.schedule();
    } else if (this.#wakeAt < Infinity) {
      this.#timer = setTimeout(() => this.schedule(), Math.min(Math.ceil(this.#wakeAt - now), maxTimerMs));
    }
  }

  /** Does at most one thing that the handler can react to, and reports whether it has. */
  #act(now: number): boolean {
    const { cancellation } = this.#attempt;
    if (cancellation.pending && this.#passed(cancellation.deadline, now)) {
      cancellation.receive();
      return true;
    }
    const index = this.#queue.findLastIndex((outcome) => !this.#withholds(outcome, now));
    const next = this.#queue[index];
    if (next && this.#isReady(next, now)) {
      this.#queue.splice(index, 1);
      this.#deliveredOverdue ||= withheldTooLong(next, now);
      this.#attempt.replay.received(next.context, next.ticket, next.call, now);
      next.resolve();
      return true;
    }
    if (!next && cancellation.receiveIfDue()) return true;
    if (this.#release(now)) return true;
    for (const outcome of this.#queue) outcome.stalled ||= !outcome.loading;
    // No event expires while the worker itself delays the outcome that may lead to it.
    return !next && this.#expire(now);
  }

  #withholds({ ticket, since }: Outcome, now: number): boolean {
    const { cancellation, replay } = this.#attempt;
    // Withholding has made a timeout fire before, and the handler's deadline matters more than the order.
    const punctual = replay.paced && !replay.rules.strict && ticket.ended?.type === "received";
    const limit = punctual ? since + tookMs(ticket) : Infinity;
    if (cancellation.precedes(ticket)) return true;
    return !this.#passed(Math.min(ticket.order.withheldUntil(ticket, now), limit), now);
  }

  #isReady({ ticket, call, loading, notBefore }: Outcome, now: number): boolean {
    const { strict, canceled } = this.#attempt.replay.rules;
    const ordered = strict || (ticket.called !== undefined && !ticket.early && !canceled);
    if (!ordered && !this.#passed(this.#patience.until(call, now), now)) return false;
    // A cancel request ends every pause.
    return (this.#attempt.cancellation.requested !== undefined || this.#passed(notBefore, now)) && !loading;
  }

  /** Reports whether a time has come. Otherwise it arranges to look again then. */
  #passed(time: number, now: number): boolean {
    if (time > now) this.#wakeAt = Math.min(this.#wakeAt, time);
    return time <= now;
  }

  #release(now: number): boolean {
    if (!this.holding || this.#attempt.cancellation.pending) return false;
    const before = this.#held;
    this.#held = [];
    for (const held of before) {
      if (this.#holderOf(held, now) && !held.context.signal.aborted) this.#held.push(held);
      else held.resolve();
    }
    return this.#held.length < before.length;
  }

  #holderOf({ order, wait }: Held, now: number): Order | undefined {
    if (!wait) return order.holder;
    const withheld = order.withheldAround(wait, now);
    if (withheld) this.#passed(withheld.order.withheldUntil(withheld, now, true), now);
    return withheld?.order;
  }

  #expire(now: number): boolean {
    for (const [order, waiter] of this.#waiters(now)) {
      if (!this.#passed(order.expiry(now), now)) continue;
      this.#attempt.replay.expired(order, waiter, now);
      return true;
    }
    return false;
  }

  /** Returns the functions whose first missing event something waits for. */
  #waiters(now: number): Map<Order, Waiter> {
    const waiters = new Map<Order, Waiter>();
    const add = (order: Order | undefined, position: number, path: string) => {
      if (order && !waiters.has(order)) waiters.set(order, { position, path });
    };
    for (const { ticket } of this.#queue.toReversed()) add(ticket.order, positionOf(ticket), ticket.path);
    for (const held of this.#held) add(this.#holderOf(held, now), Infinity, held.path);
    for (const order of this.#attempt.cancellation.awaited()) add(order, Infinity, "");
    return waiters;
  }

  /** After a halt, the handler still gets the outcomes whose turn has come, and nothing else. */
  #parkBlocked(now: number): void {
    for (const held of this.#held.splice(0)) held.reject(new Parked());
    for (const outcome of this.#queue.splice(0)) {
      const blocked = this.#attempt.replay.restart || outcome.notBefore > now || this.#withholds(outcome, now);
      if (blocked) outcome.reject(new Parked());
      else this.#queue.push(outcome);
    }
  }
}

function compare(a: Outcome, b: Outcome): number {
  return positionOf(a.ticket) - positionOf(b.ticket) || a.call.sequence - b.call.sequence;
}

function withheldTooLong({ stalled, ticket, since }: Outcome, now: number): boolean {
  return stalled && !ticket.early && ticket.ended?.type === "received" && now - since > tookMs(ticket);
}
