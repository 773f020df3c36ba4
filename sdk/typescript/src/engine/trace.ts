// What the handler and the functions of its steps have done, in order. Spec 9.11.
import { nameOf } from "../jobs/path.js";
import type * as wire from "../values/wire.js";

/** An event, with its position in the job's trace. */
export interface Event extends wire.TraceEvent {
  readonly position: number;
}

/** The events that one function has for one path. */
export type PathEvents = Partial<Record<wire.TraceEvent["type"], Event>>;

/** The events of one function. */
export class History {
  readonly events: Event[] = [];
  readonly paths = new Map<string, PathEvents>();
  /** The positions of its last `retried`, and of its last event that overlapped another call. */
  lastRetried = -1;
  lastOverlapped = -1;
}

const maxEventsPerRequest = 1000;
/** A request may have 2 MiB, of which its records take half. A character can take three bytes. */
const maxCharactersPerRequest = 100_000;

export class Trace {
  readonly #events: Event[] = [];
  readonly #histories = new Map<string, History>();
  /** The `called` events by their names. It is built when a call has lost its scope. */
  #callsByName: Map<string, Event[]> | undefined;
  #lastLoss = -1;
  /** How many of the events the cluster has. */
  stored: number;
  /** The position at which the handler has received a cancellation. */
  canceled: number | undefined;
  /** A replay may withhold an outcome: for a call that has overlapped it, or for a timer that has won against it. */
  mayWithhold = false;
  overlapped = false;
  hasForeignCalls = false;

  constructor(stored: readonly wire.TraceEvent[]) {
    for (const event of stored) this.add(event);
    this.stored = this.length;
  }

  get length(): number {
    return this.#events.length;
  }

  /** A call was given up, or may have lost to a timer, and the cluster does not know that yet. */
  get hasUnstoredLoss(): boolean {
    return this.#lastLoss >= this.stored;
  }

  hasEvents(step: string): boolean {
    return (this.#histories.get(step)?.events.length ?? 0) > 0;
  }

  historyOf(step: string): History {
    let history = this.#histories.get(step);
    if (!history) {
      history = new History();
      this.#histories.set(step, history);
    }
    return history;
  }

  /** Appends an event, unless it has happened before. */
  add({ type, step, path, at_ms, overlapped, foreign, deadline }: wire.TraceEvent): void {
    const history = this.historyOf(step);
    const known = history.paths.get(path) ?? {};
    if (known[type] && type !== "retried") return;
    const event = { type, step, path, at_ms, overlapped, foreign, deadline, position: this.length };
    known[type] = event;
    history.paths.set(path, known);
    history.events.push(event);
    this.#events.push(event);

    if (type === "retried") history.lastRetried = event.position;
    if (type === "gave_up" || deadline) this.#lastLoss = event.position;
    if (type === "canceled") this.canceled = event.position;
    if (overlapped) history.lastOverlapped = event.position;
    this.overlapped ||= overlapped === true;
    this.mayWithhold ||= overlapped === true || (type === "received" && deadline === true);
    this.hasForeignCalls ||= foreign === true;
    if (this.#callsByName) index(this.#callsByName, event);
  }

  /** Returns the `called` events whose paths end with the same name as this one. */
  callsNamedLike(path: string): readonly Event[] {
    if (!this.#callsByName) {
      this.#callsByName = new Map();
      for (const event of this.#events) index(this.#callsByName, event);
    }
    return this.#callsByName.get(nameOf(path)) ?? [];
  }

  /** Returns the first events that are not stored, as many as fit in a request. */
  unstored(): wire.TraceEvent[] {
    const events: wire.TraceEvent[] = [];
    let characters = 0;
    for (const event of this.#events.slice(this.stored, this.stored + maxEventsPerRequest)) {
      const { type, step, path, at_ms, overlapped, foreign, deadline } = event;
      characters += step.length + path.length;
      if (characters > maxCharactersPerRequest) break;
      events.push({ type, step, path, at_ms, overlapped, foreign, deadline });
    }
    return events;
  }
}

function index(callsByName: Map<string, Event[]>, event: Event): void {
  if (event.type !== "called") return;
  const name = nameOf(event.path);
  const calls = callsByName.get(name) ?? [];
  calls.push(event);
  callsByName.set(name, calls);
}
