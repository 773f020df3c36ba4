import type { Amounts } from "../values/amounts.js";
import { codes } from "../values/codes.js";
import { RetryableError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import type { Backoff } from "./options.js";

/** What the function of a step receives. */
export interface Step {
  /** Is aborted by the step's timeout and `signal`, a cancellation, a lost lease and the drain timeout. */
  readonly signal: AbortSignal;
  /** A UUID that is the same in every run of this step. Send it to other services, so that they recognize a repeat. */
  readonly idempotencyKey: string;
}

export interface StepOptions {
  /** How many runs may fail before the failure is final; 0 means no limit. The default is the job's. */
  attempts?: number;
  /** The default is the job's. */
  backoff?: Backoff;
  /**
   * Shortens each backoff, but no `afterMs`, by a random part of up to a half.
   * It is the default in workflows.
   */
  jitter?: boolean;
  /** Aborts the signal of each run. A run that then throws has failed with `step_timeout`, and is retried. */
  timeoutMs?: number;
  /**
   * Gives the step up, which aborts the signal of its function. Unless that returns all the same, the step fails with
   * the code `interrupted` and is not retried. A function with inner calls is entered once more, to clean up.
   * In a workflow, the step throws the signal's reason at once.
   */
  signal?: AbortSignal;
  /** The data that the function uses, as JSON. A workflow records its hash, and stops a replay that passes another. */
  input?: unknown;
  /** Up to 4 keys whose limits apply to each run. The wait for them does not count against `timeoutMs`. */
  limitKeys?: readonly string[];
  /** What each run is expected to use. It is reserved in the job's budgets, and counts against unit rates. */
  estimate?: Amounts;
  /**
   * At-most-once execution: any failure is final, and the function cannot contain steps, waits or children.
   * After a crash, a lost lease or a timeout, the step fails with `outcome_unknown`.
   */
  once?: boolean;
  /** A display name of up to 256 bytes, for the console. Unlike the step's name, it can change at any time. */
  title?: string;
  /** Its first 1 KiB of JSON is recorded with each run. Whoever may read the job can read it, so leave out secrets. */
  arguments?: unknown;
}

/** @internal Fails a run whose result its schema has rejected. */
export function invalidResult(error: unknown): never {
  throw new RetryableError(codes.invalidResult, describe(error));
}
