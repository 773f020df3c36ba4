import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { type DefinitionOptions, encodeInput, type JobDefinition } from "../jobs/definition.js";
import { Observation, type Submission } from "../jobs/observation.js";
import {
  type CallOptions,
  jobSpec,
  type SignalOrSubmitOptions,
  type SubmitOptions,
  withDefaults,
} from "../jobs/options.js";
import { type Question, questionOf } from "../jobs/question.js";
import { type Logger, withoutJobLog } from "../runtime/logger.js";
import { duration, retryDelay } from "../runtime/time.js";
import type { StreamChunk } from "../transcript.js";
import { checkConnection, checkUrl, type ConnectionOptions, resolveConnection } from "../transport/connection.js";
import { download, Item, Upload } from "../transport/large.js";
import { isOverProxyLimit } from "../transport/proxies.js";
import { checkNames, listed } from "../transport/registry.js";
import { longPollMs, Sharing, throwIndefinite } from "../transport/sharing.js";
import { requestGuard, Transport } from "../transport/transport.js";
import { type Amounts, checkAmounts } from "../values/amounts.js";
import { HoldfastError, JobFailedError } from "../values/errors.js";
import { type Job, jobOf, newJobId } from "../values/job.js";
import { encode, Encoded, fitting, maxLargeBytes } from "../values/json.js";
import { changeOf, rejectChange } from "../values/round-trip.js";
import { validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Hooks } from "./hooks.js";
import { Limits } from "./limits.js";
import { countJobs, type JobFilter, listJobs, type QueueStatus } from "./listing.js";
import { type Lock, LockHandle, type LockOptions, lockRequest } from "./lock.js";
import { checkNesting } from "./lock-nesting.js";
import { listLocks, type LockFilter, type LockStatus, observeLocks } from "./lock-status.js";
import { continueJob, type RestartOptions } from "./repair.js";
import { Schedules } from "./schedules.js";

export interface HoldfastOptions extends ConnectionOptions {
  /** The default is `console`. */
  logger?: Logger;
  /** Observe this application's submissions and workers. `holdfast-sdk/otel` has hooks for tracing. */
  hooks?: readonly Hooks[];
}

export interface MessageOptions extends CallOptions {
  /** Makes a repeat by the application harmless. The SDK's own retries are always safe. */
  requestId?: string;
}

const maxJobsPerRequest = 1000;
const maxUploadRounds = 3;
/** The node acknowledges the submission only after this wait, so a longer one would prolong the uncertainty. */
const executeWaitMs = 1000;

/** Submits, reads and steers jobs, and takes locks. */
export class Client {
  /** Sets, reads and pauses concurrency limits and rate limits. */
  readonly limits = new Limits(() => this.transport);
  /** Lists, pauses and triggers the cluster's cron schedules. */
  readonly schedules = new Schedules(() => this.transport);
  /** @internal */
  readonly logger: Logger;
  /** @internal */
  protected readonly hooks: readonly Hooks[];
  #options: ConnectionOptions;
  #transport: Transport | undefined;
  #sharing: Sharing | undefined;

  /** Nothing is read or opened before the first call, so a module can create its instance when it is loaded. */
  constructor(options: HoldfastOptions = {}) {
    this.logger = guarded(options.logger ?? console);
    this.hooks = options.hooks ?? [];
    this.#options = options;
  }

  /** Replaces the connection options, for later calls and workers. */
  connect(options: ConnectionOptions): void {
    this.#options = options;
    this.#transport = undefined;
  }

  /** @internal */
  get transport(): Transport {
    return (this.#transport ??= new Transport(resolveConnection(this.#options, this.logger), this.logger));
  }

  /** Calls that are already queued keep their transport, and so their cluster and token. */
  get #shared(): Sharing {
    if (this.#sharing?.transport !== this.transport) this.#sharing = new Sharing(this.transport);
    return this.#sharing;
  }

  /** @internal A deploy check or a replay test is running. */
  get checking(): boolean {
    return checkUrl() !== undefined || this.#transport?.connection.checking === true;
  }

  /** @internal Sends all calls to `holdfast job check`, until the returned function is called. */
  protected connectToCheck(url: string): () => void {
    if (this.checking) throw new TypeError("the application is already in a replay test: await that first");
    const previous = this.#transport;
    this.#transport = new Transport(checkConnection(url), this.logger);
    return () => (this.#transport = previous);
  }

  #encode(what: string, value: unknown, maxBytes?: number): Encoded {
    if (value instanceof Encoded) return value;
    const encoded = encode(value, maxBytes);
    rejectChange(what, changeOf(value));
    return encoded;
  }

  /** Enqueues a job, and returns when it is stored. */
  async submit(kind: string, input?: unknown, options: SubmitOptions & CallOptions = {}): Promise<Job> {
    const [job] = await this.submitMany([{ ...options, kind, input }], options);
    return job as Job;
  }

  /**
   * Submits a job and waits for its result, which for a short job takes one request. Throws a {@link JobFailedError}
   * unless the job completes. Aborting the call does not cancel the job: pass an `id` to find the job again.
   */
  execute<Input, Result>(
    job: JobDefinition<Input, Result>,
    input: NoInfer<Input>,
    options?: SubmitOptions & CallOptions,
  ): Promise<Result>;
  execute(kind: string, input?: unknown, options?: SubmitOptions & CallOptions): Promise<unknown>;
  async execute(job: JobDefinition | string, input?: unknown, own: SubmitOptions & CallOptions = {}): Promise<unknown> {
    if (typeof job === "string") return this.#execute(job, input, own);
    // A definition that the application has implemented has no options.
    const defaults = job.options as DefinitionOptions | undefined;
    if (!defaults) return job.result((await job.submit(input, own)).id, own).catch(throwIndefinite);
    const encoded = await encodeInput(job.kind, input, defaults);
    return validate(defaults.result, await this.#execute(job.kind, encoded, withDefaults(defaults, own)));
  }

  async #execute(kind: string, input: unknown, options: SubmitOptions & CallOptions): Promise<unknown> {
    // If the response to a merge were lost after the key's holder has finished, the retry would start another job.
    const waitMs = options.unique ? undefined : executeWaitMs;
    const [job] = (await this.#submitAll([{ ...options, kind, input }], options.signal, waitMs)) as [Job];
    return resultOf(job.state === "running" ? await this.wait(job.id, options).catch(throwIndefinite) : job);
  }

  /** Enqueues any number of jobs. It is not atomic: give them IDs, so that you can repeat it after an error. */
  async submitMany(
    jobs: Iterable<SubmitOptions & { kind: string; input?: unknown }>,
    { signal }: CallOptions = {},
  ): Promise<Job[]> {
    return this.#submitAll(jobs, signal);
  }

  async #submitAll(
    jobs: Iterable<SubmitOptions & { kind: string; input?: unknown }>,
    signal: AbortSignal | undefined,
    waitMs?: number,
  ): Promise<Job[]> {
    const submissions: Submission[] = [];
    const submitted: Job[] = [];
    const shareable: Item[] = [];
    try {
      const specs = Array.from(jobs, ({ kind, input, ...options }) => {
        const labels = { ...options.labels };
        submissions.push(Observation.begin(this.hooks, this.logger, (hooks) => hooks.submit?.({ kind, labels })));
        // Without an ID, a retry could create a job twice.
        const id = options.id || newJobId(kind);
        const encoded = this.#encode(`the input of a "${kind}" job`, input, maxLargeBytes);
        const upload = Upload.of(encoded);
        const spec = new Item(jobSpec(kind, upload ?? encoded, { ...options, id, labels }), upload);
        // The repeat of a shared request could replace a debounced input with an older one.
        if (!upload && !options.debounce) shareable.push(spec);
        return spec;
      });
      if (specs.length === 1 && shareable[0]) {
        const job = await this.#shared.submit(shareable[0], signal, waitMs);
        submissions[0]?.end({ id: job.id });
        return [await this.#load(job, signal).catch(throwIndefinite)];
      }
      let maxJobs = maxJobsPerRequest;
      while (specs.length > 0) {
        const batch = specs.slice(0, fitting(specs, maxJobs));
        const stored = await this.#submit(batch, signal).catch((error: unknown) => {
          if (!isOverProxyLimit(error) || batch.length === 1) throw error;
          maxJobs = Math.ceil(batch.length / 2);
          return [];
        });
        specs.splice(0, stored.length);
        for (const job of stored) {
          submissions[submitted.length]?.end({ id: job.id });
          submitted.push(await this.#load(job, signal).catch(throwIndefinite));
        }
      }
    } catch (error) {
      for (const submission of submissions) submission.end({ error });
      throw error;
    }
    return submitted;
  }

  async #submit(jobs: Item[], signal: AbortSignal | undefined): Promise<wire.Job[]> {
    for (let round = 1; ; round++) {
      for (const { upload } of jobs) if (upload) await upload.store(this.transport, { signal });
      try {
        return (await this.transport.call<{ jobs: wire.Job[] }>("SubmitJobs", { jobs }, signal)).jobs;
      } catch (error) {
        const expired = error instanceof HoldfastError && error.code === "NotFound" && error.field?.endsWith("receipt");
        if (!expired || round === maxUploadRounds) throw error;
        for (const { upload } of jobs) upload?.expire();
      }
    }
  }

  async #load({ large_input, large_result, ...job }: wire.Job, signal: AbortSignal | undefined): Promise<Job> {
    if (large_input) job.input = await download(this.transport, large_input, { signal });
    if (large_result) job.result = await download(this.transport, large_result, { signal });
    return jobOf(job);
  }

  /** Returns a job with its input, progress, open questions and view. */
  async get(id: string, { signal }: CallOptions = {}): Promise<Job> {
    return this.#load(await this.transport.call<wire.Job>("GetJob", { job_id: id }, signal), signal);
  }

  /**
   * Yields the jobs that match, by default the unfinished ones, each with its `view` and without its input and result.
   * It fetches pages as needed. They are not one snapshot, but without an `order`, a job that matches throughout
   * appears exactly once.
   */
  jobs(filter: JobFilter & CallOptions = {}): AsyncGenerator<Job, void, undefined> {
    return listJobs(this.transport, filter);
  }

  /** Counts the unfinished jobs of each kind that has any. */
  async queues({ signal }: CallOptions = {}): Promise<Map<string, QueueStatus>> {
    return countJobs(this.transport, signal);
  }

  /** Waits until a job has finished, in whatever state. */
  async wait(id: string, { signal }: CallOptions = {}): Promise<Job> {
    for (;;) {
      const job = await this.#shared.poll(id, signal);
      if (job) return this.#load(job, signal);
    }
  }

  /** Waits for the result of a job. Throws a {@link JobFailedError} unless the job completes. */
  async result(id: string, options?: CallOptions): Promise<unknown> {
    return resultOf(await this.wait(id, options));
  }

  /**
   * Yields the chunks of an output stream, from its start or after a chunk's `cursor`, until the job has
   * finished. Add them to a `Transcript` to get the text.
   */
  async *follow(
    id: string,
    stream: string,
    { cursor, signal }: CallOptions & { cursor?: string } = {},
  ): AsyncGenerator<StreamChunk, void, undefined> {
    for (;;) {
      const request = { job_id: id, stream, cursor, wait_ms: longPollMs };
      const page = await this.transport.call<wire.StreamPage>("ReadStream", request, signal, longPollMs);
      for (const chunk of page.chunks) {
        signal?.throwIfAborted();
        yield chunk;
      }
      if (page.state !== "running") return;
      cursor = page.cursor;
    }
  }

  /** Returns a token that lets a browser follow one stream, by default for five minutes and at most for an hour. */
  async streamToken(
    id: string,
    stream: string,
    { ttlMs, signal }: CallOptions & { ttlMs?: number } = {},
  ): Promise<{ token: string; expiresAt: Date }> {
    const request = { job_id: id, stream, ttl_ms: duration("ttlMs", ttlMs) };
    const created = await this.transport.call<{ token: string; expires_at_ms: number }>(
      "CreateStreamToken",
      request,
      signal,
    );
    return { token: created.token, expiresAt: new Date(created.expires_at_ms) };
  }

  /** Sends a named value, which is buffered until the job waits for it. */
  async signal(id: string, name: string, value?: unknown, options: MessageOptions = {}): Promise<void> {
    const encoded = this.#encode(`the signal "${name}"`, value);
    const request = { job_id: id, name, value: encoded, request_id: options.requestId || randomUUID() };
    await this.transport.call("SignalJob", request, options.signal);
  }

  /**
   * Signals the unfinished job of a kind that has this unique key, or submits the job with that signal. It returns
   * the job that has the signal, which is a `duplicate` unless this call submitted it. If that job completes before
   * it has read the signal, its `successor` gets it. The input can have 1 MiB.
   *
   * While the holder of the key is being canceled, the call waits, and after `retryForMs` fails with `Busy`.
   */
  async signalOrSubmit(
    kind: string,
    key: string,
    input: unknown,
    name: string,
    value?: unknown,
    options: SignalOrSubmitOptions = {},
  ): Promise<Job> {
    const labels = { ...options.labels };
    const submission: Submission = Observation.begin(this.hooks, this.logger, (hooks) =>
      hooks.submit?.({ kind, labels }),
    );
    try {
      const encoded = this.#encode(`the input of a "${kind}" job`, input, maxLargeBytes);
      if (Upload.of(encoded))
        throw new RangeError("the input is stored with every signal, so it can have at most 1 MiB");
      // Without an ID, a retry could send the signal twice.
      const spec = jobSpec(kind, encoded, { ...options, id: options.id || newJobId(kind), labels, unique: { key } });
      const request = { job: spec, name, value: this.#encode(`the signal "${name}"`, value) };
      const job = await this.#signalOrSubmit(request, options.signal);
      submission.end({ id: job.id });
      return await this.#load(job, options.signal);
    } catch (error) {
      submission.end({ error });
      throw error;
    }
  }

  async #signalOrSubmit(request: object, signal: AbortSignal | undefined): Promise<wire.Job> {
    const giveUpAt = performance.now() + this.transport.connection.retryForMs;
    for (let tries = 0; ; tries++) {
      try {
        return await this.transport.call<wire.Job>("SignalOrSubmitJob", request, signal);
      } catch (cause) {
        const retries = cause instanceof HoldfastError && cause.code === "Busy" && performance.now() < giveUpAt;
        if (!retries) throw cause;
      }
      // If the signal ends the sleep, the next try throws its reason.
      await sleep(retryDelay(tries), undefined, { signal }).catch(() => undefined);
    }
  }

  /** Yields the open questions of the jobs that match all of the given fields, oldest first. */
  async *questions(
    options: CallOptions & { kind?: string; labels?: Record<string, string>; jobId?: string } = {},
  ): AsyncGenerator<Question, void, undefined> {
    const { kind, labels, jobId, signal } = options;
    // Either would match more questions than the caller means to answer.
    if (jobId === "") throw new TypeError("jobId must not be empty");
    if (Object.values<unknown>(labels ?? {}).includes(undefined)) throw new TypeError("a label must not be undefined");
    const filter = { kind, labels: labels && { ...labels }, process_id: jobId };
    for await (const question of listed<wire.OpenQuestion>(
      this.transport,
      "ListQuestions",
      { filter },
      "questions",
      signal,
    ))
      yield questionOf(question);
  }

  /**
   * Answers a listed question. If that is validated and the value does not match, it throws a `HoldfastError` with
   * the code `PayloadRejected`, and the question stays open. The code is `ReplayConflict` if the question is
   * closed or overdue, `Terminal` if its job has finished, and `PermissionDenied` if the caller is not an approver.
   */
  answer(question: Pick<Question, "jobId" | "number">, value: unknown, options?: MessageOptions): Promise<void>;
  /** Answers the question with that `number` or `name`, or else the job's only open question. */
  answer(id: string, value: unknown, options?: MessageOptions & { number?: number; name?: string }): Promise<void>;
  async answer(
    target: string | Pick<Question, "jobId" | "number">,
    value: unknown,
    options: MessageOptions & { number?: number; name?: string } = {},
  ): Promise<void> {
    const { name, requestId, signal } = options;
    const { jobId: id, number } = typeof target === "object" ? target : { jobId: target, number: options.number };
    const encoded = this.#encode("an answer", value);
    const request = { job_id: id, value: encoded, number, name, request_id: requestId || randomUUID() };
    await this.transport.call("AnswerJob", request, signal);
  }

  /**
   * Resumes a failed, canceled or abandoned job after its last completed step. `fromStep` is the path of a step, which
   * runs again with everything after it.
   *
   * `rerun` has one or more paths of a workflow's failed calls, in which `*` matches any text. They run again even if
   * the workflow has caught their errors. Other results, other handled failures and the idempotency keys are kept. An
   * exact path may also name a finished step that followed them, such as a report.
   *
   * The cluster rejects a repair that could resume work that was undone, or repeat an effect, unless `force` is set.
   */
  async continueJob(
    id: string,
    options: RestartOptions & { fromStep?: string; rerun?: readonly string[] } = {},
  ): Promise<Job> {
    const { fromStep, rerun, force, includeOnce, reason, signal } = options;
    checkNames("continueJob", options, ["fromStep", "rerun", "force", "includeOnce", "reason"]);
    if (fromStep === "") throw new TypeError("fromStep must not be empty: omit it to keep all steps");
    if (rerun !== undefined && (!Array.isArray(rerun) || rerun.length === 0))
      throw new TypeError('rerun must be an array of one or more names, such as ["pay *"]');
    const how = { from: fromStep, rerun: rerun && { names: rerun }, force, include_once: includeOnce, reason };
    return continueJob(this.transport, id, how, signal);
  }

  /** Like `continueJob`, but discards all that the job has recorded. */
  async restart(id: string, options: RestartOptions = {}): Promise<Job> {
    const { force, includeOnce, reason, signal } = options;
    checkNames("restart", options, ["force", "includeOnce", "reason"]);
    return continueJob(this.transport, id, { restart: true, force, include_once: includeOnce, reason }, signal);
  }

  /**
   * Makes a waiting job ready now, or returns a copy of a finished one, which runs every step again under a new ID and
   * with new idempotency keys, so prefer `continueJob`. It needs `again` if that repeats a finished step or child, and
   * `includeOnce` if it repeats an at-most-once job or step. Of the signals, it gets only those of `signalOrSubmit`,
   * and a warning is logged if others are unread. If the work has completed, or is running in a copy or in the
   * continued original, that job is returned as a `duplicate`, unless `again` is set.
   */
  async retry(id: string, options: Omit<RestartOptions, "force"> & { again?: boolean } = {}): Promise<Job> {
    const { again = false, includeOnce = false, reason, signal } = options;
    checkNames("retry", options, ["again", "includeOnce", "reason"]);
    // The string "false" would repeat work that has completed.
    if (typeof again !== "boolean") throw new TypeError("again must be true or false");
    if (typeof includeOnce !== "boolean") throw new TypeError("includeOnce must be true or false");
    const request = { job_id: id, again, include_once: includeOnce, reason, request_id: randomUUID() };
    const response = await this.transport.call<{ job: wire.Job; warnings: string[] }>("RetryJob", request, signal);
    for (const warning of response.warnings) this.logger.warn(warning, { jobId: id });
    return jobOf(response.job);
  }

  /** Adds each amount to the nearest budget of a job that has its unit, and resumes the steps that wait for it. */
  async raiseBudget(id: string, amounts: Amounts, options: MessageOptions = {}): Promise<void> {
    const add = checkAmounts("amounts", amounts);
    if (!add) throw new RangeError("raiseBudget needs at least one amount, such as { tokens: 1000 }");
    const request = { process_id: id, add, request_id: options.requestId || randomUUID() };
    await this.transport.call("RaiseBudget", request, options.signal);
  }

  /** Requests the cancellation of a job and its children. */
  async cancel(id: string, { reason, signal }: CallOptions & { reason?: string } = {}): Promise<void> {
    await this.transport.call("CancelJob", { job_id: id, reason }, signal);
  }

  /**
   * Waits for a distributed lock, runs a block, and releases the lock when that has ended. Waiters get the lock in the
   * order of their arrival, and outlast an outage. It also excludes the other calls of this process, and is not
   * reentrant: a block that would wait for itself forever gets a `TypeError`. Locks share their names with the IDs of
   * jobs, so give them a prefix, such as `locks/`.
   *
   * If the lock is lost, its signal is aborted, and the call rejects with a `LockLostError` however the block ends.
   * In a job, take it inside a step: a handler that is suspended in the block may never end it.
   */
  withLock<T>(name: string, block: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
  withLock<T>(name: string, options: LockOptions, block: (lock: Lock) => T | PromiseLike<T>): Promise<T>;
  async withLock<T>(
    name: string,
    second: LockOptions | ((lock: Lock) => T | PromiseLike<T>) = {},
    third?: (lock: Lock) => T | PromiseLike<T>,
  ): Promise<T> {
    const [options, block] = typeof second === "function" ? [{}, second] : [second, third];
    if (typeof block !== "function" || typeof options !== "object" || (block === second && third !== undefined))
      throw new TypeError("withLock takes a name, optionally an object of options, and then a function");
    if (requestGuard.blocks?.("a lock", "take it inside a step, or give the jobs a serialKey"))
      return new Promise(() => undefined);
    const request = lockRequest(name, options);
    const { connection } = this.transport;
    await checkNesting(connection, request);
    options.signal?.throwIfAborted();
    return new LockHandle(connection, request, this.logger, options.signal).run(block);
  }

  /** Yields the locks and slots that match, by name, with their holders and waiters. `held` omits the free ones. */
  listLocks(filter: LockFilter & CallOptions & { held?: boolean } = {}): AsyncGenerator<LockStatus, void, undefined> {
    return listLocks(this.transport, filter);
  }

  /**
   * Yields the held locks that match, even if there are none, and then each group of locks whose holder has changed.
   * A lock that has become free, also by expiry, has no `holder`. It outlasts outages, and may skip states, but never
   * goes back to an earlier one. What it yields may be outdated, so only `withLock` proves that a process leads.
   */
  observeLocks(filter: LockFilter & CallOptions = {}): AsyncGenerator<LockStatus[], void, undefined> {
    return observeLocks(this.transport, this.logger, filter);
  }
}

function resultOf(job: Job): unknown {
  if (job.state !== "completed") throw new JobFailedError(job);
  return job.result ?? null;
}

/** A logger can throw, as JSON.stringify does for the circular errors of HTTP clients. That must not affect a job. */
function guarded(logger: Logger): Logger {
  return {
    warn(message, fields) {
      try {
        withoutJobLog(() => logger.warn(message, fields));
      } catch (error) {
        // The fields may have secrets that the logger would have redacted.
        withoutJobLog(() => console.warn("the logger failed", { message, error }));
      }
    },
  };
}
