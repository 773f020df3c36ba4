// The options of jobs and calls, and their forms in the job API.
import { types } from "node:util";
import { duration } from "../runtime/time.js";
import { Upload } from "../transport/large.js";
import { type Amounts, checkAmounts } from "../values/amounts.js";
import type { Encoded } from "../values/json.js";

/** Exponential backoff between failed attempts. */
export interface Backoff {
  firstMs: number;
  /** The maximum delay. The default is no limit. */
  longestMs?: number;
  /** Each delay as a multiple of the previous one. The default is 2. */
  factor?: number;
}

/** What `Holdfast.failureHandler` returns. Unlike the definition of a job, it cannot be submitted. */
export interface FailureHandler {
  readonly kind: string;
  readonly handlesFailure: true;
}

/** The options that every job can have, whether it is submitted, spawned or scheduled. */
export interface JobOptions {
  /** 0 to 9; higher priorities are dispatched first. */
  priority?: number;
  /** How many attempts may fail. The default is 25, and 0 means no limit. */
  attempts?: number;
  /** The default starts at a second, and doubles up to an hour. */
  backoff?: Backoff;
  /** The timeout of one attempt. */
  attemptTimeoutMs?: number;
  /** The timeout of the whole job, from its submission. */
  timeoutMs?: number;
  /** How long the job may clean up after it is canceled. */
  cleanupTimeoutMs?: number;
  /** At-most-once execution: the job is never started a second time, and cannot be suspended. */
  once?: boolean;
  labels?: Record<string, string>;
  /** The keys whose concurrency and rate limits apply. */
  limitKeys?: readonly string[];
  /** Jobs with the same serial key run one at a time, in the order of their submission. */
  serialKey?: string;
  /** Caps what the steps of the job and of its descendants spend. */
  budget?: Amounts;
  /** A step that exhausts the budget waits for `raiseBudget`, instead of failing with `budget_exhausted`. */
  waitForBudget?: boolean;
  /** Cancels the job as soon as reported usage overdraws its budget, instead of at the next charge. */
  cancelOverBudget?: boolean;
  /** Only an operator may raise the budget. */
  lockBudget?: boolean;
  /** The handler, or its kind, that runs each time the job ends as failed or abandoned, but not as canceled. */
  onFailure?: FailureHandler | string;
}

export interface SubmitOptions extends JobOptions {
  /** The idempotency key: a repeat returns the existing job. The default is a new ID that sorts by time. */
  id?: string;
  /** Delays the first attempt, by a duration or until a time. */
  notBefore?: Date | { afterMs: number };
  /** Allows one unfinished job of the kind with this key, or with `untilStarted` one that has not started. */
  unique?: { key: string; untilStarted?: boolean };
  /** Delays the job until no submission has had this key for the period. The latest input and labels win. */
  debounce?: { key: string; periodMs: number; maxWaitMs?: number };
  /** The ID of a job that must finish before retention deletes this one. */
  causedBy?: string;
}

export interface SignalOrSubmitOptions extends Omit<SubmitOptions, "unique">, CallOptions {
  /** Belongs to this one call, and makes a repeat by the application harmless. A new job gets it as its ID. */
  id?: string;
}

export interface SpawnOptions extends JobOptions, Pick<SubmitOptions, "notBefore"> {
  /** The child keeps running when its parent is canceled or finishes. */
  detached?: boolean;
  /** The child undoes other work, as a refund does, so the cancellation of its parent does not reach it. */
  compensating?: boolean;
}

export interface ScheduleOptions extends JobOptions {
  /** How many of the latest runs that were missed in an outage are backfilled. The default is 100. */
  missed?: number;
  /** What happens if the previous run has not finished. The default is `start`. */
  overlap?: "start" | "skip" | "wait";
}

export interface CallOptions {
  /** Aborts the call, which then rejects with the signal's reason. A write may have been applied. */
  signal?: AbortSignal;
}

/** @internal An option that is undefined clears its default, but must not allow a second run. */
export function withDefaults<D extends JobOptions, O extends JobOptions>(defaults?: D, own?: O): D & O {
  return { ...defaults, ...own, once: own?.once ?? defaults?.once } as D & O;
}

/** @internal */
export function jobSpec(kind: string, input: Encoded | Upload, options: SubmitOptions): object {
  const { notBefore, unique, debounce, serialKey } = options;
  return {
    kind,
    [input instanceof Upload ? "large_input" : "input"]: input,
    id: options.id,
    priority: options.priority,
    attempts: options.attempts,
    backoff: backoffSpec(options.backoff),
    attempt_timeout_ms: duration("attemptTimeoutMs", options.attemptTimeoutMs),
    timeout_ms: duration("timeoutMs", options.timeoutMs),
    cleanup_timeout_ms: duration("cleanupTimeoutMs", options.cleanupTimeoutMs),
    not_before: types.isDate(notBefore)
      ? { at_ms: notBefore.getTime() }
      : notBefore && { after_ms: duration("notBefore.afterMs", notBefore.afterMs) },
    once: options.once,
    labels: options.labels,
    limit_keys: options.limitKeys,
    unique: unique && { key: unique.key, until_started: unique.untilStarted },
    debounce: debounce && {
      key: debounce.key,
      period_ms: duration("debounce.periodMs", debounce.periodMs),
      max_wait_ms: duration("debounce.maxWaitMs", debounce.maxWaitMs),
    },
    serial: serialKey === undefined ? undefined : { key: serialKey },
    caused_by: options.causedBy,
    on_failure: failureKind(options),
    ...budgetSpec(options),
  };
}

/** @internal */
export function failureKind({ onFailure }: JobOptions): string | undefined {
  if (onFailure == null) return undefined;
  if (typeof onFailure === "string" && onFailure !== "") return onFailure;
  if (typeof onFailure === "object" && "handlesFailure" in onFailure) return onFailure.kind;
  throw new TypeError("onFailure must be the result of app.failureHandler, or the kind of that handler");
}

/** @internal */
export const budgetFlags = ["waitForBudget", "cancelOverBudget", "lockBudget"] as const;

function budgetSpec(options: JobOptions): object | undefined {
  const budget = checkAmounts("budget", options.budget);
  for (const flag of budgetFlags) if (!budget && options[flag]) throw new TypeError(`${flag} needs a budget`);
  if (!budget) return undefined;
  return {
    budget,
    wait_for_budget: options.waitForBudget || undefined,
    cancel_over_budget: options.cancelOverBudget || undefined,
    lock_budget: options.lockBudget || undefined,
  };
}

/** @internal */
export function backoffSpec(backoff: Backoff | undefined): object | undefined {
  if (!backoff) return undefined;
  return {
    first_ms: duration("backoff.firstMs", backoff.firstMs),
    longest_ms: duration("backoff.longestMs", backoff.longestMs),
    factor_percent: Math.round((backoff.factor ?? 2) * 100),
  };
}
