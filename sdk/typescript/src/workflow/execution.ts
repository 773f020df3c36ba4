// One run of a step's function, outside the workflow's turns.
import { backoffSpec } from "../jobs/options.js";
import { displayPath } from "../jobs/path.js";
import { Meter } from "../jobs/permits.js";
import { own } from "../jobs/rejections.js";
import { invalidResult, type Step } from "../jobs/steps.js";
import { Parked, sharedController } from "../runtime/aborts.js";
import type { SqlStep } from "../sql/step-rows.js";
import { Upload } from "../transport/large.js";
import { codes } from "../values/codes.js";
import { type Ending, endingOf, isFinal, pauseOf } from "../values/failure.js";
import { type Encoded, maxLargeBytes } from "../values/json.js";
import { changeOf, changeThrough } from "../values/round-trip.js";
import type * as wire from "../values/wire.js";
import { type Body, type Call, undoMark } from "./calls.js";
import type { Host } from "./host.js";
import { encodeOrFail } from "./values.js";
import { positions, type RunningStep, type Workflow } from "./workflow.js";

/** The runs whose functions have received these arguments. */
export const runningSteps = new WeakMap<Step, RunningStep>();

/** It exists from the backoff before the run, and also supervises a SQL step's transaction. */
export class Execution implements RunningStep {
  readonly call: Call;
  readonly path: string;
  readonly meter: Meter;
  readonly streams: RunningStep["streams"] = new Map();
  dropsLog = false;
  hints: object | undefined;
  madeCall = false;
  inBackoff: boolean;
  /** Its request for a permit was made after the job's cancellation. */
  askedInCleanup = false;
  launched = false;
  returned = false;
  /** When its signal was aborted. */
  interruptedAt = Infinity;
  hung = false;
  /** That of its outcome, without the settlement. */
  record: wire.JobRecord | undefined;
  pause: ReturnType<typeof pauseOf>;
  /** Is set while a SQL step waits for the permission to commit. */
  allowCommit: (() => void) | undefined;
  mayCommit = false;
  readonly #host: Host;
  readonly #workflow: Workflow;
  readonly #body: Body;
  readonly #retries: number;
  readonly #sql: SqlStep | undefined;
  readonly #controller = sharedController();
  readonly signal: AbortSignal = this.#controller.signal;
  #timedOut = false;

  constructor(host: Host, workflow: Workflow, call: Call, body: Body, path: string) {
    this.call = call;
    this.path = path;
    this.meter = new Meter(host.permits, path, call.needs);
    this.#host = host;
    this.#workflow = workflow;
    this.#body = body;
    this.#retries = host.journal.get(path)?.retries ?? 0;
    this.inBackoff = this.#retries > 0;
    this.#sql = "db" in body ? host.sqlStep(body.db, call) : undefined;
  }

  launch(): Promise<void> {
    this.launched = true;
    const position = { ...this.#workflow.root, step: this };
    const run = () => positions.run(position, () => this.#run());
    return this.#body.context.runInAsyncScope(() => this.#host.inThisAttempt(run));
  }

  interrupt(why: string, name = "AbortError"): void {
    if (this.signal.aborted || this.returned) return;
    this.interruptedAt = this.#host.now();
    this.#timedOut = name === "TimeoutError";
    this.#controller.abort(own(new DOMException(why, name)));
    this.#host.changed();
  }

  async #run(): Promise<void> {
    const host = this.#host;
    const observation = host.host.observeStep(this.path);
    host.observations.add(observation);
    await host.host.report("step_began", this.path);
    const beganAt = host.now();
    const fields = await observation.around(() => this.#outcome()).catch(host.crash);
    if (fields) this.record = this.#recordOf({ ...fields, took_ms: Math.max(1, Math.ceil(host.now() - beganAt)) });
    observation.end(this.#endingOf(fields));
    host.observations.delete(observation);
    await host.host.report("step_returned", this.path);
  }

  #recordOf(fields: wire.JobRecord): wire.JobRecord {
    const { path, call } = this;
    return { path, digest: this.#host.digestFor(call), cleanup: undoMark(call), ...this.#body.details, ...fields };
  }

  #endingOf(fields: wire.JobRecord | undefined): Ending {
    if (fields) return fields.failure ? endingOf(fields.failure.failure) : { outcome: "completed" };
    if (!this.#host.halted) return { outcome: "cancelled" };
    return { outcome: this.#host.held ? "released" : "lost" };
  }

  /** Returns undefined if the run was cut off. */
  async #outcome(): Promise<wire.JobRecord | undefined> {
    let result: Encoded | undefined;
    try {
      result = await this.#callInTime();
    } catch (error) {
      if (this.#host.halted || this.call.givenUp || (this.signal.aborted && !this.#timedOut)) return undefined;
      if (this.mayCommit) result = await this.#sql?.find(); // only the response to the commit may have been lost
      if (!result) return this.#failure(error);
    }
    if (this.call.question) return { sent_within_ms: this.call.question.withinMs };
    const large_result = Upload.of(result);
    return { ...(large_result ? { large_result } : { result }), hints: this.hints };
  }

  async #callInTime(): Promise<Encoded> {
    const { timeoutMs, once = false } = this.#body.options;
    const timeOut = () => this.interrupt(`the step timed out after ${timeoutMs ?? 0} ms`, "TimeoutError");
    const clearTimer = this.#host.after(timeoutMs || Infinity, timeOut);
    try {
      this.#host.proceed();
      this.signal.throwIfAborted();
      this.meter.started = true;
      if (!this.#sql) return await this.#produce();
      return await this.#sql.run(this.signal, { once, timeoutMs }, (tx) => this.#produce(tx), this);
    } finally {
      this.returned = true;
      clearTimer();
    }
  }

  async #produce(tx?: unknown): Promise<Encoded> {
    const step: Step = { signal: this.signal, idempotencyKey: this.#host.keyOf(this.path) };
    runningSteps.set(step, this);
    const value = await this.#body.fn(step, tx);
    if (this.madeCall) throw new Parked(); // it has caught that error, and so has done only a part of its work
    const what = `the result of step "${this.path}"`;
    const result = encodeOrFail(this.#workflow, what, value, maxLargeBytes);
    const schema = this.call.question ? undefined : this.call.schema;
    // Once recorded, a result that the schema rejects would fail every replay.
    const change = schema ? await changeThrough(schema, value, result).catch(invalidResult) : changeOf(value);
    this.#workflow.accept(what, change);
    return result;
  }

  #failure(error: unknown): wire.JobRecord {
    const { options, site } = this.#body;
    const failure = this.#host.loggedFailure("step failed", error, { step: this.path }, site);
    if (this.#timedOut && !isFinal(failure) && !failure.snooze) failure.code = codes.stepTimeout;
    if (this.#timedOut && options.once) failure.code = codes.outcomeUnknown;
    if (options.once) failure.snooze = false;
    this.#notePause(error);
    const attempts = options.attempts === Infinity ? 0 : options.attempts;
    const policy = { attempts, backoff: backoffSpec(options.backoff), jitter: options.jitter ?? true };
    return { failure: { failure, retries: this.#retries, ...policy } };
  }

  #notePause(error: unknown): void {
    const pause = pauseOf(error);
    if (!pause) return;
    const { estimate = {}, limit_keys = [] } = this.call.needs ?? {};
    // The provider has not processed the request.
    if (!this.meter.hasReported) for (const unit of Object.keys(estimate)) this.meter.report({ [unit]: 0 });
    const message = `step "${displayPath(this.path)}" cannot pause "${pause.pause_key}": add that to its limitKeys`;
    if (limit_keys.includes(pause.pause_key)) this.pause = pause;
    else this.#host.warnings.add(codes.pauseDenied, message);
  }

  // SQL steps.

  /** Returns the record of a result that an earlier attempt has committed. */
  async recover(): Promise<wire.JobRecord | undefined> {
    const result = this.launched || this.#sql?.uncommitted ? undefined : await this.#sql?.find();
    return result && this.#recordOf({ result });
  }

  /** Resolves once no input can give up the step before its outcome is delivered. */
  async beforeCommit(): Promise<void> {
    this.signal.throwIfAborted();
    await new Promise<void>((resolve) => {
      this.signal.addEventListener("abort", () => resolve());
      this.allowCommit = resolve;
      this.#host.changed();
    });
    this.allowCommit = undefined;
    this.signal.throwIfAborted();
  }

  /** The next transaction may need the locks of a step that is asking to commit. */
  beforeWrite(): void {
    this.mayCommit = false;
    this.#host.changed();
  }
}
