import type { Attempt } from "./attempt.js";
import { outcomeOf } from "./calls.js";
import { type Context, contexts, Frame, Parked, sharedController } from "./context.js";
import { RetryableError } from "./errors.js";
import { describe, endingOf } from "./failure.js";
import type { Ending } from "./hooks.js";
import { type Backoff, backoffSpec } from "./job.js";
import { type Encoded, maxLargeBytes, parse } from "./json.js";
import { idempotencyKey } from "./path.js";
import { type Schema, validate } from "./schema.js";
import { duration, maxTimerMs } from "./time.js";
import { Upload } from "./values.js";
import type * as wire from "./wire.js";

/** What the function of a step receives. */
export interface Step {
  /** Is aborted by the step's timeout, a cancellation, a lost lease and the drain timeout. */
  readonly signal: AbortSignal;
  /** A UUID that is the same in every run of this step. Send it to other services, so that they recognize a repeat. */
  readonly idempotencyKey: string;
}

export interface StepOptions {
  /** How many runs may fail before the failure is final; 0 means no limit. The default is the job's. */
  attempts?: number;
  /** The default is the job's. */
  backoff?: Backoff;
  /** Aborts the signal of each run. A run that then throws has failed with `step_timeout`, and is retried. */
  timeoutMs?: number;
}

/** @internal */
export interface StepSpec extends StepOptions {
  path: string;
  fn: (step: Step) => unknown;
  schema?: Schema;
  /** Set for the step that sends a question, which records this instead of a result. */
  withinMs?: number;
}

/** @internal Runs a step until it has an outcome. Spec 9.3. */
export async function runStep(attempt: Attempt, context: Context, spec: StepSpec): Promise<wire.Call> {
  const { path } = spec;
  for (;;) {
    if (attempt.journal.get(path)?.retries && !outcomeOf(attempt, context, path)) {
      await attempt.exchange.wait({ wait: { path }, context });
    }
    const outcome = outcomeOf(attempt, context, path);
    if (outcome) return outcome;
    const frame = new Frame(context.frame, path);
    attempt.steps.add(frame);
    try {
      await runOnce(attempt, context, frame, spec);
    } finally {
      attempt.steps.delete(frame);
    }
  }
}

async function runOnce(attempt: Attempt, context: Context, frame: Frame, spec: StepSpec): Promise<void> {
  // A mistake in the options is thrown before the hooks see a run.
  backoffSpec(spec.backoff);
  duration("timeoutMs", spec.timeoutMs);
  attempt.recordInterruptions(context.frame, { followed: true });
  await attempt.exchange.barrier();
  if (outcomeOf(attempt, context, spec.path)) return;
  attempt.proceed();
  const observation = attempt.host.observeStep(spec.path);
  attempt.observations.add(observation);
  observation.end(await observation.around(() => runAndRecord(attempt, context, frame, spec)));
  attempt.observations.delete(observation);
}

/** Runs the function and records the run, unless the context's signal has interrupted it. */
async function runAndRecord(attempt: Attempt, context: Context, frame: Frame, spec: StepSpec): Promise<Ending> {
  const { path, attempts, withinMs } = spec;
  const { exchange, journal } = attempt;
  const backoff = backoffSpec(spec.backoff);
  const after = journal.lastFailure?.path;
  const startedAt = performance.now();
  const run = await callFunction(attempt, context, frame, spec);
  const took_ms = Math.ceil(performance.now() - startedAt);

  frame.returned = true;
  attempt.active();
  if (attempt.stepInFlight(frame)) await attempt.until(() => !attempt.stepInFlight(frame));

  if ("result" in run) {
    // Uploading first lets the records of other steps pass this one.
    const upload = Upload.of(run.result);
    if (upload) await attempt.transfers.upload(`the result of step "${path}"`, upload);
    attempt.recordInterruptions(frame);
    const result = upload ? { large_result: upload } : run;
    const what = withinMs === undefined ? result : { sent_within_ms: withinMs };
    const call = await exchange.record({ path, after, took_ms, ...what }, upload);
    // The first run gets what a replay will.
    if (call.large_value) call.recorded = run.result;
    else if (!("value" in call)) call.value = parse(run.result.text);
    return { outcome: "completed" };
  }
  attempt.proceed();
  const failure = attempt.failureOf(run.error);
  if (failure.final || failure.causes?.length) attempt.recordInterruptions(frame);
  else if (context.signal.aborted) return { outcome: "cancelled" };
  else if (run.timedOut && !failure.snooze) failure.code = "step_timeout";
  const retries = journal.get(path)?.retries ?? 0;
  const call = await exchange.record({ path, after, took_ms, failure: { failure, retries, attempts, backoff } });
  if (!call.done && !failure.snooze) {
    attempt.warn("step failed; will retry", { step: path, code: failure.code, error: run.error });
  }
  return endingOf(failure, call.done);
}

async function callFunction(
  attempt: Attempt,
  outer: Context,
  frame: Frame,
  { path, fn, schema, timeoutMs }: StepSpec,
): Promise<{ result: Encoded } | { error: unknown; timedOut: boolean }> {
  const timeout = timeoutMs ? withTimeout(attempt, outer.signal, timeoutMs) : undefined;
  const signal = timeout?.signal ?? outer.signal;
  const { lease, epoch } = attempt.job;
  const step = { signal, idempotencyKey: idempotencyKey(lease.job_id, epoch, path) };
  await attempt.host.report("step_began", path);
  try {
    attempt.proceed(); // a report can take longer than the lease lasts
    const value = await contexts.run({ ...outer, frame, scope: path, signal }, fn, step);
    const result = attempt.encode(`the result of step "${path}"`, value, maxLargeBytes);
    // Once recorded, a result that the schema rejects would fail every replay.
    if (schema) {
      await validate(schema, parse(result.text)).catch((error: unknown) => {
        throw new RetryableError("invalid_result", describe(error));
      });
    }
    return { result };
  } catch (error) {
    if (error instanceof Parked) throw error;
    return { error, timedOut: signal.aborted };
  } finally {
    timeout?.dispose();
    await attempt.host.report("step_returned", path);
  }
}

/** AbortSignal.any is missing from early versions of Node 20, and leaks in later ones. */
function withTimeout(attempt: Attempt, outer: AbortSignal, ms: number): { signal: AbortSignal; dispose: () => void } {
  const controller = sharedController();
  const follow = () => controller.abort(outer.reason);
  const timer = setTimeout(
    () => {
      controller.abort(new DOMException(`the step timed out after ${ms} ms`, "TimeoutError"));
      attempt.changed();
    },
    Math.min(ms, maxTimerMs),
  );
  const dispose = () => {
    clearTimeout(timer);
    outer.removeEventListener("abort", follow);
    attempt.timeouts.delete(dispose);
  };
  outer.addEventListener("abort", follow);
  attempt.timeouts.add(dispose);
  return { signal: controller.signal, dispose };
}
