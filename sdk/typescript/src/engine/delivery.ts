import { Parked } from "../runtime/aborts.js";
import { afterMicrotasks, maxTimerMs, timerSlackMs } from "../runtime/time.js";
import type * as wire from "../values/wire.js";
import type { Cancellation } from "./cancellation.js";
import type { Context, Frame } from "./context.js";
import { LostRaces } from "./lost-races.js";
import { itemsAround, type MapItem, type MapSlots } from "./map-slots.js";
import { dueAt, longReplayMs, lostToTimer, type Order, positionOf, type Ticket, tookMs } from "./order.js";
import { Patience } from "./patience.js";
import { Race } from "./race.js";
import type { Reaction } from "./reactions.js";
import type { AttemptState } from "./state.js";

interface Blocked {
  readonly context: Context;
  readonly path: string;
  readonly resolve: () => void;
  readonly reject: (error: Parked) => void;
}

interface Outcome extends Blocked {
  readonly ticket: Ticket;
  readonly call: wire.Call;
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

/** When a function got an outcome, in this run and by the clock of the trace. */
interface Receipt {
  readonly order: Order;
  readonly at: number;
  readonly recordedMs: number;
}

/** To search a longer queue after each of the calls that its first outcome waits for would take quadratic time. */
const longQueue = 100;

/** The first thing that waits for the missing event of a function. */
export interface Waiter {
  readonly position: number;
  readonly path: string;
}

/** The decisions that a delivery leaves to `Restarts` and `Replay`, which are built on it. */
interface Policy {
  paceOf(ticket: Ticket): number;
  isPunctual(ticket: Ticket): boolean;
  isHurried(): boolean;
  restarting(): boolean;
  received(context: Context, ticket: Ticket, call: wire.Call, now: number): void;
  expired(order: Order, waiter: Waiter, now: number): void;
  skipsTimer(ticket: Ticket): void;
}

/**
 * Does the waiting that `Order` asks for. It hands the handler one outcome at a time, and lets it react to
 * each before the next, so Promise.all and Promise.race settle in the same way in every replay.
 */
export class Delivery {
  readonly #attempt: AttemptState;
  readonly #cancellation: Cancellation;
  readonly #policy: Policy;
  readonly #patience: Patience;
  readonly #lostRaces: LostRaces;
  /** The earliest outcome is last. */
  readonly #queue: Outcome[] = [];
  #held: Held[] = [];
  readonly #races = new WeakMap<Reaction, Race>();
  #scheduled = false;
  #timer: NodeJS.Timeout | undefined;
  #wakeAt = Infinity;
  /** The calls whose outcomes were delivered late, because they had been withheld. */
  readonly #late: Ticket[] = [];
  /** The items that may still be busy with their latest outcome, or with that before their start. */
  readonly #reacting = new Map<MapItem, Receipt>();
  readonly #receipts = new WeakMap<Order, Receipt>();
  /** The maps that have not returned. */
  readonly maps = new Set<MapSlots>();

  constructor(attempt: AttemptState, cancellation: Cancellation, policy: Policy) {
    this.#attempt = attempt;
    this.#cancellation = cancellation;
    this.#policy = policy;
    this.#patience = new Patience(attempt.journal, attempt.host.delays);
    const onSkip = (ticket: Ticket) => policy.skipsTimer(ticket);
    this.#lostRaces = new LostRaces(attempt, cancellation, onSkip, () => this.#next());
  }

  get empty(): boolean {
    return this.#queue.length === 0 && !this.holding;
  }

  /** It is about to look at what waits, and may hand the handler an outcome. */
  get scheduled(): boolean {
    return this.#scheduled;
  }

  get holding(): boolean {
    return this.#held.length > 0;
  }

  /** Resolves when it is the turn of an outcome. Until `loading` has settled, it holds up the later ones. */
  turn(context: Context, ticket: Ticket, call: wire.Call, loading?: Promise<unknown>): Promise<void> {
    return new Promise((resolve, reject) => {
      const notBefore = this.#notBefore(ticket, performance.now());
      const outcome: Outcome = {
        context,
        path: ticket.path,
        resolve,
        reject,
        ticket,
        call,
        notBefore,
        loading: loading !== undefined,
        stalled: false,
      };
      const loaded = () => {
        outcome.loading = false;
        this.schedule();
      };
      loading?.then(loaded, loaded);
      insert(this.#queue, outcome);
      this.#lostRaces.add(outcome);
      if (call.ready_ms !== undefined) this.#raceOf(ticket).enter(ticket, call);
      this.schedule();
    });
  }

  #raceOf({ reaction }: Ticket): Race {
    const race = this.#races.get(reaction) ?? new Race();
    this.#races.set(reaction, race);
    return race;
  }

  #notBefore(ticket: Ticket, now: number): number {
    const { host } = this.#attempt;
    if (!ticket.ended && !ticket.untraced) return 0;
    return Math.max(this.#policy.paceOf(ticket), now + Math.random() * host.delays.jitterMs);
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

  /** The calls whose outcomes are or were withheld for so long that a native timeout around them may have fired. */
  get late(): Ticket[] {
    const now = performance.now();
    const withheld = this.#queue.filter((outcome) => withheldTooLong(outcome, now));
    return [...this.#late, ...withheld.map((outcome) => outcome.ticket)];
  }

  /** Returns the calls of a function that have taken longer than in the first run, although they have outcomes. */
  overdue(order: Order, before = Infinity): Ticket[] {
    const now = performance.now();
    const first = this.#queue.findLastIndex(({ ticket }) => positionOf(ticket) >= before) + 1;
    return this.#queue
      .slice(first)
      .map((outcome) => outcome.ticket)
      .filter((ticket) => ticket.order === order && isOverdue(ticket, now));
  }

  /** Returns the position of the first outcome that came after a native timer in the first run, or Infinity. */
  firstAfterTimer(order: Order, start: Reaction, ms: number): number {
    const isAfter = ({ ticket }: Outcome) =>
      ticket.order === order && ticket.reaction === start && lostToTimer(ticket) && ms <= tookMs(ticket);
    const first = this.#queue.findLast(isAfter);
    return first ? positionOf(first.ticket) : Infinity;
  }

  /** Reports whether a function waits for the download of a value that it has received before. */
  isLoading(order: Order): boolean {
    return this.#queue.some(
      ({ loading, ticket }) => loading && ticket.order === order && ticket.ended?.type === "received",
    );
  }

  /** Reports whether the replay is what keeps a step's function from proceeding. */
  delays(frame: Frame): boolean {
    const inside = ({ context }: Blocked) => context.frame === frame || context.frame.isInside(frame);
    if (this.#queue.some((outcome) => inside(outcome) && outcome.ticket.ended?.type === "received")) return true;
    return frame.parent?.order.holder !== undefined && this.#held.some(inside);
  }

  /** Looks again at everything that waits. */
  schedule(): void {
    if (this.#scheduled || (this.empty && !this.#cancellation.pending && !this.#timer)) return;
    this.#scheduled = true;
    // By setImmediate, the handler has reacted to the last outcome, even through a chain of process.nextTick, as in
    // a stream. But after a stall, timers fire before it, and would win against outcomes that were due earlier.
    const defer = this.#policy.isHurried() && this.#queue.length <= longQueue ? afterMicrotasks : setImmediate;
    defer(() => {
      this.#scheduled = false;
      this.#next();
    });
  }

  #next(): void {
    clearTimeout(this.#timer);
    this.#timer = undefined;
    this.#wakeAt = Infinity;

    const now = performance.now();
    if (this.#attempt.halted) this.#parkBlocked(now);
    if (this.#act(now)) {
      this.schedule();
    } else if (this.#wakeAt < Infinity) {
      this.#timer = setTimeout(() => this.schedule(), Math.min(Math.ceil(this.#wakeAt - now), maxTimerMs));
    }
  }

  /** Does at most one thing that the handler can react to, and reports whether it has. */
  #act(now: number): boolean {
    if (this.#cancellation.pending && this.#passed(this.#cancellation.deadline, now)) {
      this.#cancellation.receive();
      return true;
    }
    const index = this.#queue.findLastIndex((outcome) => !this.#withholds(outcome, now));
    const next = this.#queue[index];
    if (next && this.#isReady(next, now)) {
      this.#queue.splice(index, 1);
      this.#deliver(next, now);
      return true;
    }
    if (!next && this.#cancellation.receiveIfDue()) return true;
    if (this.#release(now)) return true;
    for (const outcome of this.#queue) outcome.stalled ||= !outcome.loading;
    // No event expires while the worker itself delays the outcome that may lead to it.
    return !next && (this.#unblockMap() || this.#expire(now));
  }

  #unblockMap(): boolean {
    if (this.#attempt.halted) return false;
    return [...this.maps].some((slots) => slots.unblock());
  }

  /** An item begins to run code outside calls. */
  noteReaction(item: MapItem, order: Order): void {
    if (!order.missing) return;
    this.#reacting.set(item, this.#receipts.get(order) ?? { order, at: order.beganAt, recordedMs: 0 });
  }

  /**
   * Returns until when an outcome waits for busy items, which may be about to change what they share with its
   * caller. They get as long as they had in the first run, but no call takes longer than it did.
   */
  #reactionsUntil(ticket: Ticket): number {
    const { order, ended } = ticket;
    if (ended?.type !== "received" || this.#attempt.halted) return 0;
    let until = 0;
    for (const [item, receipt] of this.#reacting) {
      if (item.calls > 0 || !item.slots.running.has(item)) this.#reacting.delete(item);
      else if (receipt.order === order)
        until = Math.max(until, receipt.at + Math.min(ended.at_ms - receipt.recordedMs, longReplayMs));
    }
    return Math.min(until, dueAt(ticket), this.#attempt.rules.deadline);
  }

  #deliver(outcome: Outcome, now: number): void {
    const { context, ticket, call } = outcome;
    const { reactions } = this.#attempt;
    if (withheldTooLong(outcome, now - timerSlackMs)) this.#late.push(ticket);
    if (call.ready_ms !== undefined && !this.#attempt.halted) this.#raceOf(ticket).leave(ticket, call, now);
    const { order, ended } = ticket;
    if (ended?.type === "received") this.#receipts.set(order, { order, at: now, recordedMs: ended.at_ms });
    for (const item of itemsAround(context.item)) this.noteReaction(item, order);
    this.#policy.received(context, ticket, call, now);
    reactions.begin(ticket.reaction);
    outcome.resolve();
  }

  #withholds({ ticket, call }: Outcome, now: number): boolean {
    const limit = this.#policy.isPunctual(ticket) ? dueAt(ticket) : Infinity;
    if (this.#cancellation.precedes(ticket)) return true;
    if (call.ready_ms !== undefined && this.#raceOf(ticket).yields(ticket, call)) return true;
    return !this.#passed(Math.min(ticket.order.withheldUntil(ticket, now), limit), now);
  }

  #isReady(outcome: Outcome, now: number): boolean {
    const { ticket, call, loading, notBefore } = outcome;
    const { rules } = this.#attempt;
    const ordered = rules.strict || (ticket.called !== undefined && !ticket.early && !rules.canceled);
    if (!ordered && !this.#policy.isPunctual(ticket) && !this.#passed(this.#patience.until(call, now), now))
      return false;
    // A wait that races this one may have been ready before it.
    const races = ticket.known && ticket.live && ticket.overlapped && call.ready_ms !== undefined;
    if (races && this.#attempt.exchange.asking) return false;
    if (!this.#passed(this.#lostRaces.delayedUntil(outcome, now), now)) return false;
    // A cancel request ends every other pause.
    if (loading || this.#cancellation.requested !== undefined) return !loading;
    if (!this.#passed(this.#reactionsUntil(ticket), now)) return false;
    // The pace of one outcome must not make a later one overdue.
    return notBefore <= now || this.#passed(Math.min(notBefore, this.#firstDue()), now);
  }

  #firstDue(): number {
    const paced = this.#queue.filter(({ ticket }) => this.#policy.paceOf(ticket) > 0);
    return paced.reduce((first, { ticket }) => Math.min(first, dueAt(ticket)), Infinity);
  }

  /** Reports whether a time has come. Otherwise it arranges to look again then. */
  #passed(time: number, now: number): boolean {
    if (time > now) this.#wakeAt = Math.min(this.#wakeAt, time);
    return time <= now;
  }

  #release(now: number): boolean {
    if (!this.holding || this.#cancellation.pending) return false;
    const before = this.#held;
    this.#held = [];
    for (const held of before) {
      if (this.#holderOf(held, now) && !held.context.signal.aborted) this.#held.push(held);
      else held.resolve();
    }
    if (this.#held.length === before.length) return false;
    this.#attempt.reactions.begin();
    return true;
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
      this.#policy.expired(order, waiter, now);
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
    for (const order of this.#cancellation.awaited()) add(order, Infinity, "");
    return waiters;
  }

  /** After a halt, the handler still gets the outcomes whose turn has come, and nothing else. */
  #parkBlocked(now: number): void {
    for (const held of this.#held.splice(0)) held.reject(new Parked());
    for (const outcome of this.#queue.splice(0)) {
      const blocked = this.#policy.restarting() || outcome.notBefore > now || this.#withholds(outcome, now);
      if (blocked) outcome.reject(new Parked());
      else this.#queue.push(outcome);
    }
  }
}

/**
 * Of two waits for one outcome, the later gets it first. If the earlier has lost a race against a native timer,
 * the trace then shows that the handler had moved on.
 */
function insert(queue: Outcome[], outcome: Outcome): void {
  let [low, high] = [0, queue.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(queue[middle] as Outcome, outcome) >= 0) low = middle + 1;
    else high = middle;
  }
  queue.splice(low, 0, outcome);
}

function compare(a: Outcome, b: Outcome): number {
  return positionOf(a.ticket) - positionOf(b.ticket) || a.call.sequence - b.call.sequence;
}

function isOverdue(ticket: Ticket, now: number): boolean {
  return ticket.ended?.type === "received" && now > dueAt(ticket);
}

/** The outcomes of early calls do not count, or the order of a map or semaphore would restart every job. */
function withheldTooLong({ stalled, ticket }: Outcome, now: number): boolean {
  return stalled && !ticket.early && isOverdue(ticket, now);
}
