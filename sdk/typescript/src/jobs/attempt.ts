// What the engines for plain jobs and for workflows offer to the code that both use.
import type { Logger } from "../runtime/logger.js";
import type { Method, Reply } from "../transport/channel.js";
import type { Receipts } from "../transport/large.js";
import type { Transport } from "../transport/transport.js";
import type { Code } from "../values/codes.js";
import type { Encoded } from "../values/json.js";
import type { Change } from "../values/round-trip.js";
import type { Schema } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Journal } from "./journal.js";
import type { Kind } from "./kind.js";
import type { Observation, Submission } from "./observation.js";
import type { Outbox } from "./output.js";
import type { Slots } from "./slots.js";

const delayMs = 1000;
const maxDelayMs = 10_000;

/** The handler or workflow of a kind. */
export interface Registration {
  handler: (run: never, input: never) => unknown;
  input?: Schema;
  result?: Schema;
  version?: number;
  checkable?: boolean;
  keepInMemory?: boolean;
  /** Marks a failure handler, with the schema of the failed job's input. */
  failure?: { input?: Schema };
}

/** What an attempt needs from its worker. */
export interface WorkerServices {
  readonly delays: { readonly graceMs: number; readonly databaseMs: number };
  readonly transport: Transport;
  readonly outbox: Outbox;
  readonly logger: Logger;
  readonly kind: Kind;
  readonly leaseMs: number;
  readonly tracebacks: boolean;
  readonly slots: Slots;
  readonly receipts: Receipts;
  /** Identifies the attempt in its worker. */
  readonly key: number;
  draining(): boolean;
  request(method: Method, fields: object): Promise<Reply>;
  /** Reports an event to `holdfast break`, if that started the worker. */
  report(event: string, step?: string): Promise<void> | undefined;
  observeStep(path: string): Observation;
  observeChild(child: { kind: string; labels: Record<string, string> }): Submission;
}

export interface LeasedAttempt {
  readonly host: WorkerServices;
  readonly job: wire.Attempt;
  readonly journal: Journal;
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
  /** Lets no further call proceed, and interrupts the steps in flight. */
  halt(outcome?: wire.Outcome, why?: string): void;
  /** Ends the attempt for a mistake in the handler's code or a lost value, in a way that the handler cannot catch. */
  fail(code: Code, message: string): never;
  warn(message: string, fields?: Record<string, unknown>): void;
  /** Is aborted when the attempt halts. */
  readonly cleanupSignal: AbortSignal;
  /** The worker no longer holds the lease. */
  gone(status: wire.Status): void;
  /** Returns the idempotency key of a step. */
  keyOf(path: string): string;
  failureOf(error: unknown): wire.Failure;
}

/** Decides what a value that changes means for its job. */
export interface ValueChecker extends Pick<LeasedAttempt, "job" | "journal" | "fail"> {
  readonly warnings: { add(code: Code, message: string): void };
  /** Fails the job if a value that is about to be stored would change, unless the job `allowsChanges`. */
  accept(what: string, change: Change | undefined): void;
  /** A record that `restores` parts of a value has to be stored before the next step starts. */
  recordDefaults(path: string, result: Encoded, restores: boolean): void;
}

/** After `job release --lenient`, a job has a version but is not strict, and a value that changes is only a warning. */
export function allowsChanges({ handler_version, strict }: wire.Attempt): boolean {
  return Boolean(handler_version) && !strict;
}

/** Returns the job to the queue with a delay, and without a failure. */
export function postponement(job: wire.Attempt): wire.Outcome {
  const retry_after_ms = Math.ceil(Math.min(job.attempt * delayMs, maxDelayMs) * (1 - Math.random() / 2));
  return { failure: { code: "", message: "", snooze: true, retry_after_ms } };
}
