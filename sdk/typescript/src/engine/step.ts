import { detailsOf } from "../jobs/details.js";
import { backoffSpec } from "../jobs/options.js";
import { displayPath, endPath } from "../jobs/path.js";
import { Meter, type Needs, needsOf } from "../jobs/permits.js";
import { own } from "../jobs/rejections.js";
import { invalidResult, type Step, type StepOptions } from "../jobs/steps.js";
import { follow, Parked } from "../runtime/aborts.js";
import { bootClock, duration, maxTimerMs } from "../runtime/time.js";
import type { SqlStep } from "../sql/step-rows.js";
import { Upload } from "../transport/large.js";
import { codes } from "../values/codes.js";
import { type Ending, endingOf, isFinal, pauseOf } from "../values/failure.js";
import { type Encoded, maxLargeBytes, parse } from "../values/json.js";
import { changeOf, changeThrough } from "../values/round-trip.js";
import type { Schema } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import { awaitPermit } from "./admission.js";
import type { Attempt } from "./attempt.js";
import { clearance, knownOutcome, outcomeOf } from "./calls.js";
import { type Context, contexts, Frame } from "./context.js";
import { PlainFuture } from "./future.js";
import { Order, type Ticket } from "./order.js";
import { stopIfTimedOut } from "./total-timeout.js";
import { deliveriesOf } from "./undelivered.js";
import { stepFrames } from "./usage.js";

/** @internal */
export interface StepSpec extends StepOptions {
  path: string;
  /** The call of the step, or of the question that it sends. */
  ticket: Ticket;
  /** Only the function of a SQL step gets `tx`. */
  fn: (step: Step, tx?: unknown) => unknown;
  sql?: SqlStep;
  /** It has the stack of the step's call. */
  site?: Error;
  schema?: Schema;
  /** Set for the step that sends a question, which records this instead of a result. */
  withinMs?: number;
}

interface RunSpec extends StepSpec {
  /** The path of the latest failure that was recorded when the run was ready to start. */
  after: string | undefined;
}

/** @internal Runs a step until it has an outcome. Spec 9.3. */
export async function runStep(attempt: Attempt, context: Context, spec: StepSpec): Promise<wire.Call> {
  const { signal } = spec;
  if (!signal) return runToOutcome(attempt, context, spec);
  if (typeof signal.aborted !== "boolean") attempt.fail(codes.invalidStep, `step "${spec.path}" needs an AbortSignal`);
  const either = follow([context.signal, signal]);
  either.signal.addEventListener("abort", () => {
    for (const step of attempt.steps) if (step.path === spec.path) attempt.warnings.expectStop(step, "its abort");
    attempt.changed(); // a wait for a backoff or a permit does not listen to its signal
  });
  try {
    const call = await runToOutcome(attempt, { ...context, signal: either.signal }, spec);
    if (call.interrupted && !context.signal.aborted) {
      // Otherwise a handler that does not catch the error would be retried, and with it the step.
      attempt.recordInterruptions(context.frame);
      await attempt.exchange.barrier({ sql: false });
    }
    return call;
  } finally {
    either.dispose();
  }
}

async function runToOutcome(attempt: Attempt, context: Context, spec: StepSpec): Promise<wire.Call> {
  const { path, ticket } = spec;
  const sql = attempt.checking ? undefined : spec.sql;
  const { journal, rules } = attempt;
  const needs = journal.outcome(path) ? undefined : needsOf(spec);
  let interrupted = false;
  for (;;) {
    // A function that has made calls is entered once in spite of an aborted signal, so that it can clean up.
    const resumes = !interrupted && (journal.enclosing.has(path) || rules.trace.hasEvents(path));
    const mayHaveCommitted = () => sql !== undefined && !sql.uncommitted;
    const outcome = () => (resumes || mayHaveCommitted() ? knownOutcome : outcomeOf)(attempt, context, path);
    if (attempt.cancellation.pending && !resumes && !outcome())
      await attempt.delivery.hold(context, ticket.order, path);
    if (journal.get(path)?.retries && !outcome() && !context.signal.aborted) {
      await clearance(attempt, context, ticket);
      await attempt.exchange.wait({ wait: { path }, context });
    }
    const known = outcome();
    if (known) return known;
    if (attempt.checking) {
      // In place of the function, there is a wait that the check never resolves.
      await clearance(attempt, context, ticket);
      const waiting = resumes ? { ...context, signal: attempt.cleanupSignal } : context;
      await attempt.exchange.wait({ wait: { path }, context: waiting });
      continue;
    }
    // The function may never start: the node itself records the failure of a step whose permit it denies.
    if (mayHaveCommitted() && (needs || context.signal.aborted)) {
      await inFlight(attempt, context, spec, (frame) => recover(attempt, context, frame, spec, needs));
      continue;
    }

    const meter = new Meter(attempt.permits, path, needs);
    // A failure that is recorded during the wait for a permit cannot be the reason for this run.
    let after: string | undefined;
    const prepareRun = async () => {
      await prepare(attempt, context, spec);
      after = journal.lastFailure?.path;
    };
    try {
      if (needs) {
        const ready = () =>
          inFlight(attempt, context, spec, async () => {
            await prepareRun();
            if (attempt.host.slots.owes(attempt.host.key)) await attempt.reclaimSlot();
          });
        if (!(await awaitPermit(attempt, context, { path, ticket, meter, resumes, ready }))) {
          // A function that may have to clean up asks again, unless it was a timeout that ended the wait.
          interrupted ||= context.signal.aborted && attempt.cancellation.reason === undefined;
          continue;
        }
      }
      await inFlight(attempt, context, spec, async (frame) => {
        frame.meter = meter;
        if (!needs) await prepareRun();
        // The timers of the request belong to the step, and not to the function around it.
        if (bootClock() >= (attempt.job.may_time_out_at ?? Infinity))
          await contexts.run({ ...context, frame }, () => stopIfTimedOut(attempt, context));
        if (!outcome()) await runOnce(attempt, context, frame, { ...spec, after });
        meter.release();
        if (frame.pinnedBy) await attempt.reclaimSlot();
      });
    } finally {
      meter.release();
    }
    interrupted = context.signal.aborted;
  }
}

/** Runs `body` with a new frame, which keeps the job from being suspended. */
async function inFlight(
  attempt: Attempt,
  context: Context,
  { path, ticket }: StepSpec,
  body: (frame: Frame) => Promise<void>,
): Promise<void> {
  const { rules, steps } = attempt;
  const frame = new Frame(context.frame, path, new Order(rules, path, ticket, performance.now()), attempt.reactions);
  frame.cleanup = context.cleanup;
  steps.add(frame);
  try {
    await body(frame);
  } finally {
    steps.delete(frame);
  }
}

/** Resolves when everything is stored that has to be before the function starts. */
async function prepare(attempt: Attempt, context: Context, spec: StepSpec): Promise<void> {
  // A mistake in the options is thrown before the hooks see a run.
  backoffSpec(spec.backoff);
  duration("timeoutMs", spec.timeoutMs);
  attempt.recordInterruptions(context.frame, { followed: true });
  await attempt.exchange.barrier({ sql: spec.sql !== undefined });
  // A replay that is canceled enters the step around a SQL step only if it knows of that call.
  const enclosed = spec.sql !== undefined && context.frame.parent !== undefined;
  if (enclosed || attempt.replay.storesStart(spec.ticket)) await attempt.exchange.storeTrace();
}

/** Records the result that an earlier run of a SQL step has committed, if there is one. */
async function recover(attempt: Attempt, context: Context, frame: Frame, spec: StepSpec, needs?: Needs): Promise<void> {
  attempt.proceed();
  await attempt.exchange.barrier({ sql: true });
  const result = await findCommitted(context, frame, spec);
  if (!result) return;
  await prepare(attempt, context, spec);
  // Its settlement ends the permit of an at-most-once run.
  frame.meter = new Meter(attempt.permits, spec.path, needs);
  const cleanup = context.cleanup || attempt.replay.isCleanup(spec.ticket.order, spec.path);
  await endRun(attempt, context, frame);
  const after = attempt.journal.lastFailure?.path;
  await recordResult(attempt, frame, spec, result, { after, cleanup, ...detailsOf(spec) });
}

/** The driver's timers and connections belong to the step, and not to the function around it. */
function findCommitted(context: Context, frame: Frame, { sql }: StepSpec): Promise<Encoded | undefined> | undefined {
  return sql && contexts.run({ ...context, frame }, () => sql.find());
}

async function runOnce(attempt: Attempt, context: Context, frame: Frame, spec: RunSpec): Promise<void> {
  attempt.proceed();
  const observation = attempt.host.observeStep(spec.path);
  attempt.observations.add(observation);
  observation.end(await observation.around(() => runAndRecord(attempt, context, frame, spec)));
  attempt.observations.delete(observation);
}

/** Runs the function and records the run, unless the context's signal has interrupted it. */
async function runAndRecord(attempt: Attempt, context: Context, frame: Frame, spec: RunSpec): Promise<Ending> {
  const { path, ticket, after } = spec;
  const attempts = spec.attempts === Infinity ? 0 : spec.attempts;
  const { exchange, journal, replay, rules } = attempt;
  const backoff = backoffSpec(spec.backoff);
  const jitter = spec.jitter ? true : undefined;
  // The function may change its arguments.
  const details = detailsOf(spec);
  const startedAt = performance.now();
  let run = await callFunction(attempt, context, frame, spec);
  if (spec.sql && "error" in run) {
    // Only the node knows whether a failure is final.
    const result = await findCommitted(context, frame, spec);
    if (result) run = { result };
  }
  const took_ms = Math.ceil(performance.now() - startedAt);

  const cleanup = context.cleanup || replay.isCleanup(ticket.order, ticket.path);
  await endRun(attempt, context, frame, "error" in run ? attempt.failureOf(run.error) : undefined);

  const deliveries = deliveriesOf(frame);
  if ("result" in run) {
    await recordResult(attempt, frame, spec, run.result, { after, took_ms, cleanup, ...details, ...deliveries });
    return { outcome: "completed" };
  }
  // No later run could find out how an at-most-once step has ended.
  if (!spec.once || context.signal.aborted) attempt.proceed();
  const failure = attempt.failureOf(run.error);
  if (isFinal(failure)) attempt.recordInterruptions(frame);
  else if (context.signal.aborted) return { outcome: "cancelled" };
  else if (run.timedOut && !failure.snooze) failure.code = codes.stepTimeout;
  if (spec.once) failure.snooze = false;
  if (failure.snooze) attempt.warnings.besideSnooze(run.error);
  if (spec.once && run.timedOut && !context.signal.aborted) failure.code = codes.outcomeUnknown;
  if (!isFinal(failure) && rules.trace.hasEvents(path)) frame.order.happen("retried", "", performance.now());
  const retries = journal.get(path)?.retries ?? 0;
  const call = await exchange.record({
    path,
    after,
    took_ms,
    cleanup,
    ...details,
    ...deliveries,
    failure: { failure: attempt.withTraceback(failure, run.error, spec.site), retries, attempts, backoff, jitter },
    settlement: settle(attempt, frame, run.error),
  });
  attempt.warnings.ifDropped(context.frame, path, "failed");
  if (!call.done && !failure.snooze && !context.frame.succeeded) {
    attempt.warn("step failed; will retry", { step: path, code: failure.code, error: run.error });
  }
  return endingOf(failure, call.done);
}

async function recordResult(
  attempt: Attempt,
  frame: Frame,
  { path, withinMs }: StepSpec,
  result: Encoded,
  fields: object,
): Promise<void> {
  // Uploading first lets the records of other steps pass this one.
  const upload = Upload.of(result);
  frame.resultBytes = result.text.length;
  if (upload) await attempt.transfers.upload(`the result of step "${path}"`, upload);
  frame.resultBytes = 0;
  attempt.recordInterruptions(frame);
  const value = upload ? { large_result: upload } : { result };
  const what = withinMs === undefined ? value : { sent_within_ms: withinMs };
  const settlement = settle(attempt, frame);
  const call = await attempt.exchange.record({ path, ...fields, ...what, settlement, hints: frame.hints }, upload);
  // The first run gets what a replay will.
  if (call.large_value) call.recorded = result;
  else if (!("value" in call)) call.value = parse(result.text);
}

/** Returns the settlement for the record of a run that has thrown `error`, or has a result. */
function settle(attempt: Attempt, { meter, path }: Frame, error?: unknown): wire.Settlement | undefined {
  // The record will not be stored, but a handler that has restarted can still send a release.
  if (!attempt.recording) return undefined;
  const settlement = meter?.settle();
  const pause = pauseOf(error);
  if (!pause) return settlement;
  if (settlement && meter?.needs?.limit_keys?.includes(pause.pause_key)) return { ...settlement, ...pause };
  const message = `step "${displayPath(path)}" cannot pause "${pause.pause_key}": add that to its limitKeys`;
  attempt.warnings.add(codes.pauseDenied, message);
  return settlement;
}

/** Resolves when the run of a function that has returned may be recorded. */
async function endRun(attempt: Attempt, context: Context, frame: Frame, failure?: wire.Failure): Promise<void> {
  const canceled = context.signal.aborted && attempt.cancellation.reason !== undefined;
  if (canceled && frame.busy && (failure || frame.givenUp.size > 0)) {
    await attempt.awaitBranches(frame);
    attempt.proceed();
  }
  if (attempt.exchange.suspending && !attempt.unwinding.isCause) attempt.warnings.repeatsWork(frame);
  const counts = attempt.replay.returned(frame, failure);
  frame.end(failure === undefined);
  attempt.delivery.schedule();
  attempt.active(endPath(frame.path));
  if (!counts) throw new Parked();
  // The futures that it has created must start before its result keeps a replay from creating them.
  if (frame.hasHeld) await attempt.delivery.hold(context, frame.order, frame.path);
  if (attempt.stepInFlight(frame)) await attempt.until(() => !attempt.stepInFlight(frame));
}

async function callFunction(
  attempt: Attempt,
  outer: Context,
  frame: Frame,
  { path, fn, sql, schema, timeoutMs, once = false }: StepSpec,
): Promise<{ result: Encoded } | { error: unknown; timedOut: boolean }> {
  const timeout = timeoutMs ? withTimeout(attempt, outer.signal, frame, timeoutMs) : undefined;
  const signal = timeout?.signal ?? outer.signal;
  const first = timeout && timeout.trigger.at < (outer.timeout?.at ?? Infinity) ? timeout.trigger : outer.timeout;
  const context = { frame, scope: path, signal, cleanup: outer.cleanup, timeout: first };
  const step: Step = { signal, idempotencyKey: attempt.keyOf(path) };
  stepFrames.set(step, frame);
  const produce = async (...tx: [unknown?]) => {
    const returned = contexts.run(context, fn, step, ...tx);
    // In a lenient job, this wait neither repeats the function nor times out.
    if (returned instanceof PlainFuture && !attempt.rules.strict) frame.pinnedBy = returned.path;
    const waiting = frame.pinnedBy ? { ...context, signal: outer.signal, timeout: outer.timeout } : context;
    // A future makes its call when it is awaited, which has to be inside the step.
    const value = await contexts.run(waiting, async () => await returned);
    const what = `the result of step "${path}"`;
    const result = attempt.encode(what, value, maxLargeBytes);
    // Once recorded, a result that the schema rejects would fail every replay.
    attempt.accept(what, schema ? await changeThrough(schema, value, result).catch(invalidResult) : changeOf(value));
    return result;
  };
  await attempt.host.report("step_began", path);
  try {
    attempt.proceed(); // a report can take longer than the lease lasts
    attempt.enter(frame);
    if (frame.meter) frame.meter.started = true;
    frame.order.lastEventAt = performance.now();
    frame.transactional = sql !== undefined;
    const limits = { once, timeoutMs };
    return { result: await (sql ? contexts.run(context, () => sql.run(signal, limits, produce)) : produce()) };
  } catch (error) {
    if (error instanceof Parked) throw error;
    return { error, timedOut: signal.aborted };
  } finally {
    timeout?.dispose();
    await attempt.host.report("step_returned", path);
  }
}

interface Timeout {
  trigger: { at: number; fire?: () => void };
  signal: AbortSignal;
  dispose: () => void;
}

function withTimeout(attempt: Attempt, outer: AbortSignal, frame: Frame, ms: number): Timeout {
  const controller = follow([outer]);
  const fire = () => {
    controller.abort(own(new DOMException(`the step timed out after ${ms} ms`, "TimeoutError")));
    attempt.warnings.expectStop(frame, "its timeout");
    attempt.delivery.schedule();
    attempt.changed();
  };
  const expire = () => {
    // The time for which a replay withholds an outcome is not the step's fault.
    if (attempt.delivery.delays(frame)) timer.refresh();
    else fire();
  };
  const timer = setTimeout(expire, Math.min(ms, maxTimerMs));
  const trigger: Timeout["trigger"] = { at: performance.now() + ms, fire };
  const dispose = () => {
    // A connection that the function has opened retains its context, which must not lead to the attempt.
    trigger.fire = undefined;
    clearTimeout(timer);
    controller.dispose();
    attempt.timeouts.delete(dispose);
  };
  attempt.timeouts.add(dispose);
  return { trigger, signal: controller.signal, dispose };
}
