// The rules for the order of a replay. They do no I/O and read no clock: the caller passes the time,
// and does the waiting. Spec 9.12 and 9.13.
import { nameOf } from "../jobs/path.js";
import type * as wire from "../values/wire.js";
import type { Delays } from "./delays.js";
import type { Reaction } from "./reactions.js";
import type { Event, History, PathEvents, Trace } from "./trace.js";

/** How much of a long first run a replay repeats in real time, unless it has to. */
export const longReplayMs = 60_000;

/** How much of the rest of its attempt a replay may use, so that a divergence does not look like a timeout. */
export const replayShare = 0.8;

/** What all functions of one run of the handler have in common. */
export interface Rules {
  readonly trace: Trace;
  readonly delays: Delays;
  /** When the attempt times out, and after when a replay is neither paced nor restarted. */
  readonly timeoutAt: number;
  readonly deadline: number;
  /** The job is strict. */
  readonly strict: boolean;
  /** The names of the calls that a deploy seems to have removed from the job's kind. */
  readonly waivedNames: ReadonlySet<string>;
  /** The handler has received a cancellation. */
  canceled: boolean;
  /** It has done so before it had caught up, and may thus skip any call. */
  unordered: boolean;
}

/** The circumstances of a call. */
export interface Opening {
  readonly path: string;
  readonly reaction: Reaction;
  readonly openedAt: number;
  /** The replay has caught up, so nothing that is recorded depends on the call's outcome. */
  readonly live: boolean;
}

/** A call in progress. */
export interface Ticket extends Opening {
  readonly order: Order;
  /** The `called` of an earlier run. For a wait, it is that of the future. */
  readonly called: Event | undefined;
  /** The `received`, or else the `gave_up`, at which an earlier run got the outcome. */
  readonly ended: Event | undefined;
  /** It has an outcome, but no event, as in a journal of 0.3.0 or earlier. */
  readonly untraced: boolean;
  readonly early: boolean;
  /** It has an outcome, but no `received` of its own, as when a future is awaited again. */
  readonly known: boolean;
  /** It has overlapped another call in this run. */
  overlapped: boolean;
}

/** Tracks one run of a function over the events of its earlier runs. */
export class Order {
  readonly #rules: Rules;
  readonly #step: string;
  /** The call of the step, in the function around it. */
  readonly #outer: Ticket | undefined;
  readonly #history: History;
  /** The events of the earlier runs, and the position after them. */
  readonly #earlier: readonly Event[];
  readonly #end: number;
  readonly #lastOverlapped: number;
  readonly #lastRetried: number;
  readonly #happened = new Set<Event>();
  readonly #inProgress = new Set<Ticket>();
  readonly #firstByPath = new Map<string, Ticket>();
  /** Indexes in `#earlier`: no event is missing before the first, and no `received` before the second. */
  #next = 0;
  #nextReceived = 0;
  /** The highest position of an event that has happened. */
  #furthest = -1;
  #earlySince: number | undefined;
  #awaited: { event: Event; since: number } | undefined;
  #returned = false;
  readonly beganAt: number;
  lastEventAt: number;

  constructor(rules: Rules, step: string, outer: Ticket | undefined, now: number) {
    this.#rules = rules;
    this.#step = step;
    this.#outer = outer;
    this.#history = rules.trace.historyOf(step);
    this.#earlier = [...this.#history.events];
    this.#end = rules.trace.length;
    this.#lastOverlapped = this.#history.lastOverlapped;
    this.#lastRetried = Math.max(this.#history.lastRetried, outer ? outer.order.#lastRetried : -1);
    this.beganAt = now;
    this.lastEventAt = now;
  }

  /** The first missing event. */
  get missing(): Event | undefined {
    if (this.#returned || this.#rules.unordered) return undefined;
    for (; this.#next < this.#earlier.length; this.#next++) {
      const event = this.#earlier[this.#next];
      if (event && this.#misses(event)) return event;
    }
    return undefined;
  }

  /** An event is missing here or in a function around this one. */
  get behind(): boolean {
    return this.missing !== undefined || (this.#outer?.order.behind ?? false);
  }

  /** An event is missing, and the function is replayed strictly. */
  get strict(): boolean {
    const { missing } = this;
    return missing !== undefined && this.#isStrict(missing);
  }

  /** The function, this one or one around it, that holds new calls. */
  get holder(): Order | undefined {
    return this.strict ? this : this.#outer?.order.holder;
  }

  /** The first call that a strict function has to make before it may return. */
  get owedCall(): Event | undefined {
    if (!this.strict) return undefined;
    return this.#earlier.find((event) => event.type === "called" && this.#misses(event) && !this.skippable(event));
  }

  /** Reports whether a missing event is a call that was given up, which a branch may rightly skip. */
  skippable({ type, path }: Event): boolean {
    return type === "called" && this.eventsOf(path).gave_up !== undefined;
  }

  /** Reports whether another job has missed such a call too. That job may merely have taken another path. */
  seemsRemoved({ type, path }: Event): boolean {
    return type === "called" && !this.#rules.strict && this.#rules.waivedNames.has(nameOf(path));
  }

  eventsOf(path: string): PathEvents {
    return this.#history.paths.get(path) ?? {};
  }

  /** Reports whether an event of an earlier run has not happened in this one, even if it is waived. */
  lacks(event: Event): boolean {
    return event.position < this.#end && !this.#happened.has(event);
  }

  /** Reports whether an event belongs to a run that has not failed. */
  stands(event: Event): boolean {
    return event.position > this.#lastRetried;
  }

  #isStrict(event: Event): boolean {
    return this.#rules.strict && !this.#rules.canceled && this.stands(event);
  }

  #misses(event: Event): boolean {
    return isExpected(event) && !this.#happened.has(event) && !this.eventsOf(event.path).waived;
  }

  #receivedIsMissingBefore(position: number): boolean {
    for (; this.#nextReceived < this.#earlier.length; this.#nextReceived++) {
      const event = this.#earlier[this.#nextReceived];
      if (event?.type === "received" && this.#misses(event)) return event.position < position;
    }
    return false;
  }

  /** Begins a call. `origin` is the path of its `called`, and `outcome` is the recorded one, if any. */
  open(opening: Opening, origin: string, outcome: wire.Call | undefined): Ticket {
    const earlier = (event: Event | undefined) => (event && event.position < this.#end ? event : undefined);
    const { received, gave_up } = this.eventsOf(opening.path);
    const called = earlier(this.eventsOf(origin).called);
    // Otherwise a run that has crashed just after its timeout would pass that on to the next.
    const binds = outcome && gave_up && (outcome.interrupted || this.#actedOn(gave_up));
    const ended = earlier(received) ?? (binds ? earlier(gave_up) : undefined);
    const untraced = outcome !== undefined && !called && !ended;
    const early = called ? this.#receivedIsMissingBefore(called.position) : !ended && this.missing !== undefined;
    const known = outcome !== undefined && (!ended || this.#happened.has(ended));
    const ticket = { ...opening, order: this, called, ended, untraced, early, known, overlapped: this.busy };
    // If there are several, they have overlapped each other already.
    if (this.#inProgress.size === 1) for (const other of this.#inProgress) other.overlapped = true;
    this.#inProgress.add(ticket);
    if (!this.#firstByPath.has(ticket.path)) this.#firstByPath.set(ticket.path, ticket);
    return ticket;
  }

  /** Reports whether the same run of the function made a call or got an outcome after an event. */
  #actedOn({ position }: Event): boolean {
    const isNext = (event: Event) => event.position > position && (isExpected(event) || event.type === "retried");
    const next = this.#earlier.find(isNext);
    return next !== undefined && isExpected(next);
  }

  close(ticket: Ticket): void {
    this.#inProgress.delete(ticket);
    if (this.firstLike(ticket) === ticket) this.#firstByPath.delete(ticket.path);
  }

  /** Returns the earliest wait in progress for the same outcome. A handler may await a future twice. */
  firstLike(ticket: Ticket): Ticket {
    return this.#firstByPath.get(ticket.path) ?? ticket;
  }

  get busy(): boolean {
    return this.#inProgress.size > 0;
  }

  /** Takes note of what the function has done, and records it if it is new. */
  happen(type: wire.TraceEvent["type"], path: string, now: number, flags: wire.TraceFlags = {}): void {
    this.#happenAt(type, path, now, flags, now - this.beganAt);
  }

  /** Like `happen` for a `received`. Its time continues that of the `called`, even if that is of an earlier run. */
  receive({ path, called, openedAt }: Ticket, now: number, flags: wire.TraceFlags): void {
    this.#happenAt("received", path, now, flags, called ? called.at_ms + now - openedAt : now - this.beganAt);
  }

  #happenAt(type: wire.TraceEvent["type"], path: string, now: number, flags: wire.TraceFlags, atMs: number): void {
    if (this.#returned && type !== "retried") return;
    this.lastEventAt = now;
    this.repeat(type, path);
    this.#rules.trace.add({ type, step: this.#step, path, at_ms: Math.round(atMs), ...flags });
  }

  /** Like `happen`, but it records nothing. */
  repeat(type: wire.TraceEvent["type"], path: string): void {
    const event = this.eventsOf(path)[type];
    if (!event || event.position >= this.#end) return;
    this.#happened.add(event);
    this.#furthest = Math.max(this.#furthest, event.position);
    if ((this.missing?.position ?? Infinity) > this.#furthest) this.#earlySince = undefined;
  }

  /** The function has returned, so nothing is missing any more, and what its branches still do is not recorded. */
  end(): void {
    this.#returned = true;
  }

  /**
   * Returns until when the outcome of a call is withheld, which is Infinity if only an event can change that.
   * `waiting` says that the call has no outcome yet.
   */
  withheldUntil(ticket: Ticket, now: number, waiting = false): number {
    const { missing } = this;
    if (!missing || missing.position >= positionOf(ticket)) return 0;
    if (this.#isStrict(missing)) return Infinity;
    const overlapped = waiting ? ticket.overlapped || missing.overlapped : this.#hasOverlapped(ticket);
    // A branch that has lost a race during a delay makes its later calls alone.
    const mayRace = overlapped || (ticket.early && this.#lastOverlapped >= 0);
    if (ticket.untraced || !mayRace) return 0;
    if (!ticket.early) return Infinity;
    this.#earlySince ??= now;
    return this.#earlySince + this.#rules.delays.earlyMs + this.#pauseBefore(missing);
  }

  /** Returns the call, this one or that of a step around it, that keeps a wait from being resolved. */
  withheldAround(ticket: Ticket, now: number): Ticket | undefined {
    if (this.withheldUntil(ticket, now, true) > now) return ticket;
    return this.#outer?.order.withheldAround(this.#outer, now);
  }

  #hasOverlapped({ ended, called, overlapped }: Ticket): boolean {
    if (ended) return ended.overlapped === true;
    return overlapped || (called !== undefined && called.position <= this.#lastOverlapped);
  }

  /** How long the function took to make the first missing call. A later run starts its time anew. */
  #pauseBefore(missing: Event): number {
    if (missing.type !== "called") return 0;
    return Math.max(0, missing.at_ms - (this.#earlier[this.#next - 1]?.at_ms ?? 0));
  }

  /** Notes that something waits for the first missing event, and returns when that event expires. */
  expiry(now: number): number {
    const { missing } = this;
    if (!missing) return Infinity;
    if (this.#awaited?.event !== missing) this.#awaited = { event: missing, since: now };
    const { since } = this.#awaited;
    return since + Math.min(this.#patienceMs(missing), replayShare * (this.#rules.timeoutAt - since));
  }

  #patienceMs(missing: Event): number {
    const { earlyMs, timeoutMs } = this.#rules.delays;
    if (this.seemsRemoved(missing)) return this.#pauseBefore(missing) + Math.min(earlyMs, timeoutMs);
    const previousMs = this.#earlier[this.#next - 1]?.at_ms ?? 0;
    return Math.min(missing.at_ms, longReplayMs + Math.max(0, missing.at_ms - previousMs)) + timeoutMs;
  }

  /** Gives up all missing calls with the name of this one, so that a loop does not wait for each. */
  waiveName({ path }: Event, now: number): void {
    const isLike = (event: Event) => event.type === "called" && nameOf(event.path) === nameOf(path);
    for (const event of this.#earlier) if (isLike(event) && this.#misses(event)) this.happen("waived", event.path, now);
  }

  /** Gives up the events before a position, except those that are replayed strictly, and returns them. */
  waive(before: number, now: number): Event[] {
    const waived: Event[] = [];
    for (let event = this.missing; event && event.position < before && !this.strict; event = this.missing) {
      this.happen("waived", event.path, now);
      waived.push(event);
    }
    return waived;
  }
}

function isExpected({ type }: Event): boolean {
  return type === "called" || type === "received";
}

/** The position in the trace at which the outcome of a call is delivered. */
export function positionOf({ ended }: Ticket): number {
  return ended?.position ?? Number.MAX_SAFE_INTEGER;
}

/** How long a call took in the run that got its outcome. */
export function tookMs({ called, ended }: Ticket): number {
  return called && ended ? Math.max(0, ended.at_ms - called.at_ms) : 0;
}

/** When a call has taken that long. */
export function dueAt(ticket: Ticket): number {
  return ticket.openedAt + tookMs(ticket);
}

/** Reports whether a native timer may have won against a call in that run. */
export function lostToTimer({ ended }: Ticket): boolean {
  return ended?.type === "received" && ended.deadline === true;
}
