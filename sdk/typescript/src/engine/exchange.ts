import type { Journal } from "../jobs/journal.js";
import type { Meter, Permits } from "../jobs/permits.js";
import { handled, Parked } from "../runtime/aborts.js";
import { Item, type Upload } from "../transport/large.js";
import { halves } from "../transport/proxies.js";
import { describe } from "../values/failure.js";
import { fitting } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { Context } from "./context.js";
import type { Trace } from "./trace.js";

export const maxRecordsPerRequest = 1000;
/** The records that a replay makes again without repeating any work. */
const repeatable = ["spawn", "timer_ms", "signal", "question", "warning"];

class PendingRecord extends Item {
  repeatable = false;
  resolve: (call: wire.Call) => void = () => undefined;
  reject: (error: Parked) => void = () => undefined;
}

export interface Waiting {
  readonly wait: wire.Wait;
  readonly context: Context;
  /** Throws if the handler's type does not accept the value that is offered. */
  readonly check?: (offer: wire.Offer) => Promise<unknown> | undefined;
  /** Returns the prompt with which a question is asked again after `check` has thrown. */
  readonly nextPrompt?: () => wire.Prompt | undefined;
  /** Reports that the group of this wait is over. */
  readonly withdrawn?: () => boolean;
  /** Reports that the wait has to be made again in another form. */
  readonly outdated?: () => boolean;
  /** Reports that the step is left to another worker, so the node is not asked for its permit. */
  readonly handsBack?: () => boolean;
  /** Is set if a step waits for a permit. */
  readonly permit?: { readonly meter: Meter } & Pick<wire.Permit, "cleanup" | "after">;
}

type Waiter = Waiting & { resolve: () => void; reject: (error: Parked) => void };

/** The fields of a JobAdvance. */
export interface Request {
  records: Item[];
  waits?: wire.Wait[];
  suspend?: boolean;
  trace?: wire.TraceEvent[];
  store_trace?: boolean;
  provisional?: boolean;
  on_suspend?: object[];
}

type Tracing = Pick<Request, "store_trace" | "provisional"> & { trace: wire.TraceEvent[] };

/** Returns undefined if the attempt is over. */
type Advance = (request: Request) => Promise<wire.Status | undefined>;

/** The records and waits of an attempt, and its side of AdvanceJobs, of which one is in flight at a time. */
export class Exchange {
  readonly #journal: Journal;
  readonly #trace: Trace;
  readonly #permits: Permits;
  readonly #advance: Advance;
  readonly #changed: () => void;
  readonly #records: PendingRecord[] = [];
  /** The records that are queued or in flight. */
  readonly #unstored = new Set<PendingRecord>();
  readonly #deferred: { precedesSteps: boolean; queue: () => void }[] = [];
  readonly #waiters = new Set<Waiter>();
  /** The callers of `storeTrace`, with the number of events that each waits for. */
  readonly #storing: { length: number; resolve: () => void; reject: (error: Parked) => void }[] = [];
  #lastRecord: Promise<unknown> | undefined;
  #request: Promise<void> | undefined;
  #waitsDue = false;
  #recheck: NodeJS.Timeout | undefined;
  /** The node has seen the current waits with `suspend`, and has kept the job running. */
  #declined = false;
  /** The last request asked for a suspension, and the node has not declined it. */
  suspending = false;

  constructor(journal: Journal, trace: Trace, permits: Permits, advance: Advance, changed: () => void) {
    this.#permits = permits;
    this.#trace = trace;
    this.#journal = journal;
    this.#advance = advance;
    this.#changed = changed;
  }

  get flushed(): boolean {
    return this.#records.length === 0 && this.#storing.length === 0 && !this.#request;
  }

  /** There is nothing to do but wait. */
  get waiting(): boolean {
    return this.#records.length === 0 && this.#waiters.size > 0;
  }

  /** Another attempt would lack a record, cut the backoff of a step short, or find a permit that no run has used. */
  get holdsWork(): boolean {
    if ([...this.#unstored].some((record) => !record.repeatable)) return true;
    return this.waiters.some(({ wait, permit }) => permit?.meter.asked || this.#journal.get(wait.path)?.retries);
  }

  get unstoredBytes(): number {
    return [...this.#unstored].reduce((sum, { text, upload }) => sum + text.length + (upload?.size ?? 0), 0);
  }

  get waiters(): Waiting[] {
    return [...this.#waiters];
  }

  /** The node may be about to end a wait. */
  get asking(): boolean {
    return this.#waiters.size > 0 && (this.#waitsDue || this.#request !== undefined);
  }

  /** Resolves with the news of the record's path once it is stored. */
  record(record: object, upload?: Upload): Promise<wire.Call> {
    this.recordDeferred();
    const pending = new PendingRecord(record, upload);
    this.#records.push(pending);
    pending.repeatable = repeatable.some((field) => field in record);
    this.#unstored.add(pending);
    // A step of this job may be the next in the queue for what the record frees.
    if ("settlement" in record && record.settlement) this.#waitsDue = true;
    this.#changed();
    return (this.#lastRecord = handled(
      new Promise<wire.Call>((resolve, reject) => Object.assign(pending, { resolve, reject })),
    ));
  }

  /** Like `record`, but only before the next record or wait. A job that completes first stores nothing. */
  defer(record: object, { precedesSteps }: { precedesSteps: boolean }): Promise<wire.Call> {
    return new Promise((resolve) => this.#deferred.push({ precedesSteps, queue: () => resolve(this.record(record)) }));
  }

  recordDeferred(): void {
    for (const { queue } of this.#deferred.splice(0)) queue();
  }

  /** Resolves when the events so far are stored, even if that takes a write of its own. */
  storeTrace(): Promise<void> {
    this.#changed();
    return new Promise((resolve, reject) => this.#storing.push({ length: this.#trace.length, resolve, reject }));
  }

  /** Resolves when a step may start: the earlier records are stored, and the job is not being suspended. */
  async barrier({ sql }: { sql: boolean }): Promise<void> {
    // The fingerprint of a SQL step covers all deferred records, and must be the same in every attempt.
    if (sql || this.#deferred.some(({ precedesSteps }) => precedesSteps)) this.recordDeferred();
    await this.#lastRecord;
    if (this.suspending) await this.#request;
  }

  /** Resolves when the node has news of the path, or when the context's signal is aborted. */
  wait(waiting: Waiting): Promise<void> {
    this.recordDeferred();
    this.#waitsDue = true;
    this.#changed();
    return new Promise((resolve, reject) => this.#waiters.add({ ...waiting, resolve, reject }));
  }

  /** Ends the waits that no longer need the node, and reports whether there were any. */
  sweep(halted: boolean): boolean {
    const before = this.#waiters.size;
    for (const waiter of this.#waiters) {
      if (halted || waiter.context.frame.abandoned || waiter.withdrawn?.()) waiter.reject(new Parked());
      // A request in flight may still bring the outcome, which a replay would then get.
      else if ((waiter.context.signal.aborted || waiter.outdated?.()) && !this.#request) waiter.resolve();
      else continue;
      this.#waiters.delete(waiter);
    }
    if (this.#waiters.size === 0) clearTimeout(this.#recheck);
    return this.#waiters.size < before;
  }

  /** Sends what is due, unless a request is in flight. */
  send(suspend: boolean): void {
    if (this.#request) return;
    const due = this.waiting && (this.#waitsDue || (suspend && !this.#declined));
    if (this.#records.length === 0 && this.#storing.length === 0 && !due) return;
    const trace = this.#trace.unstored();
    // An entry must not be stored before the events that led to it, so a backlog goes first, by itself.
    const backlog = this.#trace.stored + trace.length < this.#trace.length;
    const records = backlog ? [] : this.#records.splice(0, fitting(this.#records, maxRecordsPerRequest));
    // A wait must not arrive before the record that starts it.
    const withWaits = !backlog && this.waiting && (this.#waitsDue || (suspend && !this.#declined));
    if (withWaits) {
      this.#waitsDue = false;
      this.#declined = this.suspending = suspend;
    } else {
      this.#declined = false;
    }
    const waiters = withWaits ? this.#waitersByPath() : new Map<string, Waiter>();
    const tracing = {
      trace,
      store_trace: backlog || this.#storing.length > 0 || undefined,
      provisional: this.suspending || undefined,
    };
    this.#request = this.#exchange(records, waiters, tracing).then(() => {
      this.#request = undefined;
      this.#changed();
    });
  }

  /** Picks one waiter for each path. A path that several await leaves its group, so that it wakes the job by itself. */
  #waitersByPath(): Map<string, Waiter> {
    const chosen = new Map<string, Waiter>();
    for (const waiter of this.#waiters) {
      if (waiter.handsBack?.()) continue;
      const other = chosen.get(waiter.wait.path);
      if (!other) chosen.set(waiter.wait.path, waiter);
      else if (other.wait.group !== waiter.wait.group) other.wait.group = other.wait.settle = undefined;
    }
    return chosen;
  }

  async #exchange(records: PendingRecord[], waiters: Map<string, Waiter>, tracing: Tracing): Promise<void> {
    const waits = Array.from(waiters.values(), waitOf);
    const releases = this.suspending ? this.#permits.onSuspend() : [];
    const on_suspend = releases.length > 0 ? releases : undefined;
    const status = await this.#advance({ records, waits, suspend: this.suspending, ...tracing, on_suspend });
    if (status) this.suspending = false;
    this.#traceStored(status, tracing.trace.length);
    for (const [i, record] of records.entries()) {
      this.#unstored.delete(record);
      const news = status?.recorded[i];
      if (news) record.resolve(this.#journal.merge(news));
      else record.reject(new Parked());
    }
    if (!status || waits.length === 0) return;

    const over = new Set(status.resolved.map((news) => this.#journal.merge(news).path));
    for (const waiter of this.#waiters) {
      if (!over.has(waiter.wait.path)) continue;
      this.#waiters.delete(waiter);
      waiter.resolve();
      this.#declined = false;
    }
    this.#updatePermits(status, waiters);
    for (const offer of status.offers) await this.#checkOffer(offer, waiters.get(offer.path));
    clearTimeout(this.#recheck);
    this.#recheck = setTimeout(() => {
      this.#waitsDue = true;
      this.#changed();
    }, status.recheck_ms || 100);
    // It has the async context of the handler, and must not look like a branch that sleeps.
    this.#recheck.unref();
  }

  /** The news is only for the waiters that were sent. One that has left since then has released its request. */
  #updatePermits({ granted = [], stale = [] }: wire.Status, sent: Map<string, Waiter>): void {
    for (const path of granted) {
      const waiter = sent.get(path);
      if (!waiter?.permit || !this.#waiters.delete(waiter)) continue;
      waiter.permit.meter.granted = true;
      waiter.resolve();
      this.#declined = false;
    }
    for (const path of stale) {
      sent.get(path)?.permit?.meter.clear();
      this.#waitsDue = true;
    }
  }

  #traceStored(status: wire.Status | undefined, sent: number): void {
    if (status?.trace_stored) this.#trace.stored += sent;
    for (const caller of this.#storing.splice(0)) {
      if (!status) caller.reject(new Parked());
      else if (caller.length <= this.#trace.stored) caller.resolve();
      else this.#storing.push(caller);
    }
  }

  async #checkOffer(offer: wire.Offer, waiter: Waiter | undefined): Promise<void> {
    if (!waiter) return;
    let rejection: string | undefined;
    try {
      await waiter.check?.(offer);
    } catch (error) {
      rejection = describe(error) || "the value is invalid";
    }
    try {
      const prompt = rejection === undefined ? undefined : waiter.nextPrompt?.();
      Object.assign(waiter.wait, { offer_id: offer.offer_id, rejection, prompt });
    } catch (error) {
      // An invalid prompt has halted the attempt, which ends the wait.
      if (!(error instanceof Parked)) throw error;
    }
    this.#waitsDue = true;
  }
}

function waitOf({ wait, permit }: Waiting): wire.Wait {
  if (!permit) return wait;
  return { ...wait, permit: { ...permit.meter.request(), cleanup: permit.cleanup, after: permit.after } };
}

/** Returns the AdvanceJobs of an attempt as two, if it can. The trace goes first, and the waits go last. */
export function splitAdvance(request: Request): [Request, Request] | undefined {
  const { records, trace = [], waits = [] } = request;
  const storing = (events: wire.TraceEvent[]) => ({ records: [], trace: events, store_trace: true });
  if (trace.length > 0 && records.length + waits.length > 0) {
    return [storing(trace), { ...request, trace: [], store_trace: undefined }];
  }
  if (trace.length > 1) {
    const [first, second] = halves(trace);
    return [storing(first), storing(second)];
  }
  if (records.length === 0 || (records.length === 1 && waits.length === 0)) return undefined;
  const [first, second] = halves(records);
  return [{ records: first }, { ...request, records: second }];
}

/** Returns the status that the two requests would have had as one. */
export function joinStatuses(first: wire.Status, second: wire.Status): wire.Status {
  const recorded = [...first.recorded, ...second.recorded];
  return { ...second, recorded, trace_stored: first.trace_stored === true || second.trace_stored };
}
