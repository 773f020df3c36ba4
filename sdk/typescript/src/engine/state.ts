import type { Journal } from "../jobs/journal.js";
import type { Kind } from "../jobs/kind.js";
import type { Observation, Submission } from "../jobs/observation.js";
import type { Logger } from "../runtime/logger.js";
import type { Method, Reply } from "../transport/channel.js";
import type { Receipts } from "../transport/large.js";
import type { Transport } from "../transport/transport.js";
import type { Code } from "../values/codes.js";
import type * as wire from "../values/wire.js";
import type { Context, Frame } from "./context.js";
import type { Delays } from "./delays.js";
import type { Exchange } from "./exchange.js";
import type { Late } from "./linger.js";
import type { Rules } from "./order.js";
import type { Outbox } from "./output.js";
import type { Reactions } from "./reactions.js";
import type { Slots } from "./slots.js";
import type { Unwinding } from "./unwinding.js";

/** What an attempt needs from its worker. */
export interface Host {
  readonly transport: Transport;
  readonly outbox: Outbox;
  readonly logger: Logger;
  readonly kind: Kind;
  readonly delays: Delays;
  /** How long the handler must have been idle before the job is suspended. */
  readonly lingerMs: number;
  /** Unwinding an earlier handler of the job has disturbed a branch. */
  readonly disturbed: boolean;
  readonly leaseMs: number;
  readonly tracebacks: boolean;
  readonly slots: Slots;
  readonly receipts: Receipts;
  /** Identifies the attempt in its worker. */
  readonly key: number;
  handles(kind: string): boolean;
  draining(): boolean;
  request(method: Method, fields: object): Promise<Reply>;
  /** Reports an event to `holdfast break`, if that started the worker. */
  report(event: string, step?: string): Promise<void> | undefined;
  observeStep(path: string): Observation;
  observeChild(child: { kind: string; labels: Record<string, string> }): Submission;
  /** The handler was still active after it had seemed idle, so the job must not stay suspended. */
  wake(late: Late): void;
  /** The attempt is over for the cluster, and the handler has been told to stop. */
  gone(): void;
}

/** What the parts of an attempt share. It leads to none of them, so each uses only those that it is given. */
export interface AttemptState {
  readonly job: wire.Attempt;
  readonly host: Host;
  readonly journal: Journal;
  readonly rules: Rules;
  readonly reactions: Reactions;
  readonly unwinding: Unwinding;
  readonly exchange: Exchange;
  readonly root: Context;
  /** The context of the caller. One of another attempt can be inherited through a shared object, and is ignored. */
  readonly context: Context;
  /** The frames of the steps that have started and have no outcome. */
  readonly steps: ReadonlySet<Frame>;
  /** Cancels the timeouts of those steps. After a suspension they would keep the attempt in memory. */
  readonly timeouts: Set<() => void>;
  readonly halted: boolean;
  /** The worker has the lease, and trusts it. */
  readonly held: boolean;
  /** The attempt can still store a record. */
  readonly recording: boolean;
  /** Reports whether to repeat a request that has failed. Once the attempt has halted, each node gets one try. */
  persists(tries: number): boolean;
  /**
   * Postpones a job that waits for room or for the value store, unless that would repeat work. The jobs that
   * would free the room may need its slot, so otherwise it lends that. It reports whether the attempt has yielded.
   */
  tryYield(waitedMs: number, needsStore: boolean): boolean;
  /** Resolves when the handler may proceed after it has lent its slot. */
  reclaimSlot(): Promise<void>;
  /** Parks the caller if the attempt has halted, or if its lease is no longer trusted. */
  proceed(): void;
  /** Lets no further call proceed, and gives the steps in flight a limited time to finish. */
  pauseForReplay(): void;
  /** Lets no further call proceed, and interrupts the steps in flight. */
  halt(outcome?: wire.Outcome, why?: string): void;
  /** Ends the attempt with a failure that replaces the handler's outcome. */
  fault(failure: wire.Failure): void;
  /** Ends the attempt for a mistake in the handler's code or a lost value, in a way that the handler cannot catch. */
  fail(code: Code, message: string): never;
  /** The signals have been aborted, but the worker keeps the lease until the functions return. */
  expectStop(after: string): void;
  warn(message: string, fields?: Record<string, unknown>): void;
  /** Notes that the handler has done something, and so was not merely waiting. `path` is that of its call, if any. */
  active(path?: string): void;
  /** Schedules a tick. By then the handler's microtasks have run, so one request has all of their records. */
  changed(): void;
}
