import type { LeasedAttempt, WorkerServices } from "../jobs/attempt.js";
import type * as wire from "../values/wire.js";
import type { Context, Frame } from "./context.js";
import type { Delays } from "./delays.js";
import type { Exchange } from "./exchange.js";
import type { Late } from "./linger.js";
import type { Rules } from "./order.js";
import type { Reactions } from "./reactions.js";
import type { Unwinding } from "./unwinding.js";

/** What an attempt at a plain job needs from its worker. */
export interface Host extends WorkerServices {
  readonly delays: Delays;
  /** How long the handler must have been idle before the job is suspended. */
  readonly lingerMs: number;
  /** Unwinding an earlier handler of the job has disturbed a branch. */
  readonly disturbed: boolean;
  handles(kind: string): boolean;
  /** The handler was still active after it had seemed idle, so the job must not stay suspended. */
  wake(late: Late): void;
  /** The attempt is over for the cluster, and the handler has been told to stop. */
  gone(): void;
}

/** What the parts of an attempt share. It leads to none of them, so each uses only those that it is given. */
export interface AttemptState extends LeasedAttempt {
  readonly host: Host;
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
  /** Lets no further call proceed, and gives the steps in flight a limited time to finish. */
  pauseForReplay(): void;
  /** Ends the attempt with a failure that replaces the handler's outcome. */
  fault(failure: wire.Failure): void;
  /** The signals have been aborted, but the worker keeps the lease until the functions return. */
  expectStop(after: string): void;
  /** Notes that the handler has done something, and so was not merely waiting. `path` is that of its call, if any. */
  active(path?: string): void;
  /** Schedules a tick. By then the handler's microtasks have run, so one request has all of their records. */
  changed(): void;
}
