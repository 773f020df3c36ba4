import { brandErrors } from "../runtime/realm.js";
import { codes } from "./codes.js";
import type { Job } from "./job.js";

/** A call that a node has rejected, or that reached no node in time. */
export class HoldfastError extends Error {
  override name = "HoldfastError";
  /** Such as `NotFound`; see docs/reference/errors.md. It is `OutcomeUnknown` if no node responded. */
  readonly code: string;
  /** False if the write may have been applied. */
  readonly definite: boolean;
  /** @internal */
  retryAfterMs = 0;
  /** @internal The argument that the error is about. */
  field: string | undefined;
  /** @internal The job that has taken the place of the one that was not found. */
  mergedInto: string | undefined;
  /** @internal A proxy has rejected the request. It is the failure of an attempt that cannot do without that. */
  proxyFault: typeof codes.requestTooLarge | typeof codes.requestRefused | undefined;

  constructor(code: string, message: string, options: ErrorOptions & { definite: boolean }) {
    super(message, options);
    this.code = code;
    this.definite = options.definite;
  }
}

/** The job whose result was asked for has failed, or was canceled or abandoned. */
export class JobFailedError extends Error {
  override name = "JobFailedError";
  /** The code with which the job failed, or else its state. */
  readonly code: string;
  readonly job: Job;

  constructor(job: Job) {
    const details = [job.error?.code, job.error?.message].filter(Boolean);
    super([`job ${job.id} finished as ${job.state}`, ...details].join(": "));
    this.code = job.error?.code || job.state;
    this.job = job;
  }
}

/**
 * The final failure of a step, wait or child. It is the same on the first run and on every replay, so
 * it does not wrap the original error: tell failures apart by `code`. A handler that throws it, even
 * as a `cause` or in an AggregateError, fails its job without further attempts.
 */
export class StepError extends Error {
  override name = "StepError";
  /** The path of the step, such as `order/charge`. */
  readonly path: string;
  /** The code that the step threw, or one such as `handler_failed`, `step_timeout` or `interrupted`. */
  readonly code: string;

  constructor(path: string, code: string, message: string) {
    super([`step "${path}" failed`, code, message === code ? "" : message].filter(Boolean).join(": "));
    this.path = path;
    this.code = code;
  }
}

/** @internal With all the failures as causes, one `holdfast job continue` resumes them all. */
export function withCauses(first: StepError, others: StepError[]): StepError {
  const causes = first.cause === undefined ? others : [first.cause, ...others];
  if (others.length > 0) first.cause = new AggregateError(causes, `${others.length} more failed`);
  return first;
}

/** Throw it to fail a step or job without further attempts. */
export class PermanentError extends Error {
  override name = "PermanentError";
  readonly code: string;

  constructor(code: string, message = code, options?: ErrorOptions) {
    super(message, options);
    this.code = code;
  }
}

/** Throw it to fail an attempt with a code. `afterMs` replaces the backoff before the next one. */
export class RetryableError extends Error {
  override name = "RetryableError";
  readonly code: string;
  readonly afterMs: number | undefined;

  constructor(code: string, message = code, options?: ErrorOptions & { afterMs?: number }) {
    super(message, options);
    this.code = code;
    this.afterMs = options?.afterMs;
  }
}

/** @internal */
export const defaultPauseMs = 5000;
const maxPauseMs = 3_600_000;

/**
 * Throw it from a step to pause one of its `limitKeys` for all workers, as after a 429 with `Retry-After`. The run
 * counts as failed, with the code `rate_limited`, and is retried after the pause unless the step has `once`.
 * `afterMs` is cut to an hour. If it is not a positive number, the key is paused for 5 s and the backoff applies.
 */
export class PauseKey extends RetryableError {
  override name = "PauseKey";
  readonly key: string;

  constructor(key: string, afterMs?: number | null, message?: string, options?: ErrorOptions) {
    if (typeof key !== "string" || key === "") throw new TypeError("PauseKey needs one of the step's limitKeys");
    // The delay comes from a provider's response, which is no reason to skip the pause.
    const ms =
      typeof afterMs === "number" && afterMs > 0 && afterMs < Infinity ? Math.min(afterMs, maxPauseMs) : undefined;
    // A header is in seconds or a date, so converting it would be a guess.
    const remark = typeof afterMs === "string" ? ` (the delay ${JSON.stringify(afterMs)} is not a number)` : "";
    const text = message ?? `paused "${key}" for ${ms ?? defaultPauseMs} ms`;
    super(codes.rateLimited, text + remark, { ...options, afterMs: ms });
    this.key = key;
  }
}

/** Throw it to run a step or handler again later, without counting a failure. */
export class Snooze extends Error {
  override name = "Snooze";
  readonly afterMs: number;

  constructor(afterMs: number) {
    super(`snoozed for ${afterMs} ms`);
    this.afterMs = afterMs;
  }
}

/** A lock was not available within `maxWaitMs`. */
export class LockBusyError extends Error {
  override name = "LockBusyError";
  readonly lockName: string;
  /** The `owner` of a holder. It is undefined if the lock was free, but other waiters were ahead. */
  readonly holder: string | undefined;

  constructor(lockName: string, holder?: string) {
    super(`lock "${lockName}" is busy: ${holder === undefined ? "other waiters are ahead" : `"${holder}" holds it`}`);
    this.lockName = lockName;
    this.holder = holder;
  }
}

/** A lock is no longer held, so a rival may have it. If its block has thrown another error, that is the `cause`. */
export class LockLostError extends Error {
  override name = "LockLostError";
  readonly lockName: string;

  constructor(lockName: string, message = `lock "${lockName}" is no longer held`, options?: ErrorOptions) {
    super(message, options);
    this.lockName = lockName;
  }
}

brandErrors(HoldfastError, "HoldfastError");
brandErrors(JobFailedError, "JobFailedError");
brandErrors(StepError, "StepError");
brandErrors(PermanentError, "PermanentError");
brandErrors(RetryableError, "RetryableError");
brandErrors(PauseKey, "PauseKey");
brandErrors(LockBusyError, "LockBusyError");
brandErrors(LockLostError, "LockLostError");
brandErrors(Snooze, "Snooze");
