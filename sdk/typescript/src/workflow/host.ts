// What an attempt has of its worker: the lease, a clock, a slot, and the way to the cluster.
import { performance } from "node:perf_hooks";
import { type LeasedAttempt, postponement, type Registration, type WorkerServices } from "../jobs/attempt.js";
import { Journal } from "../jobs/journal.js";
import type { Observation, Submission } from "../jobs/observation.js";
import { Output } from "../jobs/output.js";
import { displayPath, idempotencyKey } from "../jobs/path.js";
import { Permits } from "../jobs/permits.js";
import { tracebackOf } from "../jobs/traceback.js";
import { Transfers } from "../jobs/transfers.js";
import { LazyController, Parked } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { clearTimeout, setImmediate, setTimeout } from "../runtime/real-timers.js";
import { bootClock, maxTimerMs, type Trust } from "../runtime/time.js";
import type { Database } from "../sql/database.js";
import { SqlStep } from "../sql/step-rows.js";
import { lost, type Method, type Reply } from "../transport/channel.js";
import type { Upload } from "../transport/large.js";
import { type Code, codes } from "../values/codes.js";
import { describe, failureFor, failureOf } from "../values/failure.js";
import { type Encoded, stringify } from "../values/json.js";
import type * as wire from "../values/wire.js";
import type { Call } from "./calls.js";
import { isTimeout } from "./causes.js";
import { noStores, type Stores, swapStores } from "./stores.js";
import { outsideWorkflow } from "./workflow.js";

export const release: wire.Outcome = { release: true };
/** Each warning is an event of the job, and a loop may have the same problem in every iteration. */
const maxWarningsPerCode = 5;
const patienceMs = 1000;
/** Those of further maps would not fit into the 64 bytes of an entry's digest. */
const maxItemDigests = 3;

type Advance = { records: wire.JobRecord[]; suspend?: boolean };

export class Host implements LeasedAttempt {
  readonly job: wire.Attempt;
  readonly host: WorkerServices;
  readonly registration: Registration;
  readonly journal: Journal;
  readonly writes: wire.Turns[];
  /** For a workflow that was kept in memory: how many writes it has applied, and the paths of the new entries. */
  readonly resumed: { applied: number; paths: string[] } | undefined;
  /** A workflow that was kept in memory has yet to apply the writes since then. */
  catchingUp: boolean;
  /** The cluster's times at which the job first started, and at which this attempt did. */
  readonly startedMs: number;
  readonly leasedMs: number;
  readonly permits = new Permits();
  readonly output: Output;
  readonly transfers = new Transfers(this);
  /** The steps whose functions have not returned. */
  readonly functions = new Set<{ path: string }>();
  readonly observations = new Set<Observation>();
  readonly spawns = new Map<string, Submission>();
  /** The warnings and the latest progress report, until they are sent. */
  readonly notes = new Map<string, wire.JobRecord>();
  /** A test replays each workflow once more before it completes. */
  verifies = false;
  /** The workflow stays in memory if the job is suspended. */
  keeps = false;
  /** With more open waits than this, a request has only their changes. */
  fewWaits = 32;
  cancelReason: string | undefined;
  /** The outcome for FinishJobs, once the workflow no longer has a say in it. */
  verdict: wire.Outcome | undefined;
  /** The status with which the lease has ended. */
  ended: wire.Status | undefined;
  /** The status that has suspended the job, if it confirms all records. The one for a repeated request may not. */
  suspension: wire.Status | undefined;
  onHalt: ((why: string) => void) | undefined;
  readonly #trust: Trust;
  readonly #stop = new LazyController();
  readonly #warned = new Map<Code, Set<string>>();
  #reports = 0;
  #hasNews = false;
  #wake: (() => void) | undefined;
  /** Reports whether another attempt could not take over without running a step again. */
  #holdsWork = () => false;
  #sendingBytes = () => 0;
  #yielded = false;
  /** What hooks have set for this attempt, and for the one that started the workflow. */
  #stores = noStores;
  #firstStores: Stores;

  /** `previous` has left the workflow in memory, and the job has only the entries that it has not read. */
  constructor(job: wire.Attempt, trust: Trust, services: WorkerServices, registration: Registration, previous?: Host) {
    this.job = job;
    this.host = services;
    this.registration = registration;
    this.#trust = trust;
    this.output = new Output(this, services.outbox);
    this.cancelReason = job.cancel_reason;
    this.journal = previous?.journal ?? new Journal([]);
    this.writes = previous?.writes ?? [];
    this.resumed = previous && { applied: this.writes.length, paths: job.journal.map(({ path }) => path) };
    this.catchingUp = previous !== undefined;
    this.#firstStores = previous ? previous.#firstStores : noStores;
    // The new entries repeat the writes of the previous attempt, now with their sequences.
    this.writes.length = this.writes.findLastIndex(({ sequence }) => sequence !== undefined) + 1;
    for (const entry of job.journal.splice(0)) {
      if (entry.turns) this.writes.push({ ...entry.turns, sequence: entry.sequence });
      else this.journal.merge(entry);
    }
    this.leasedMs = job.workflow?.now_ms ?? 0;
    this.startedMs = (this.writes[0] ?? job.workflow)?.started_ms || this.leasedMs;
  }

  // Async contexts.

  setStores(stores: Stores): void {
    this.#stores = stores;
    if (!this.resumed) this.#firstStores = stores;
  }

  /** Goes from the context of workflow code to that of a step or hook. */
  inThisAttempt<T>(fn: () => T): T {
    return swapStores(this.#firstStores, this.#stores, fn);
  }

  /** Enters the context of workflow code, so that an abort listener does not inherit the stores of this attempt. */
  inFirstAttempt<T>(fn: () => T): T {
    return swapStores(this.#stores, this.#firstStores, fn);
  }

  // Time. Tests simulate it by replacing `now` and `after`.

  now(): number {
    return performance.now();
  }

  /** Calls `action` later, unless the returned function is called. */
  after(ms: number, action: () => void): () => void {
    const timer = ms < Infinity ? setTimeout(action, Math.min(Math.max(1, Math.ceil(ms)), maxTimerMs)) : undefined;
    return () => clearTimeout(timer);
  }

  /** Wakes the attempt. By then, the steps that finish together can share a write. */
  changed(): void {
    this.#hasNews = true;
    if (this.#wake) setImmediate(this.#wake);
    this.#wake = undefined;
  }

  async awaitNews(until: number): Promise<void> {
    if (!this.#hasNews) {
      const clearAlarm = this.after(until - this.now(), () => this.changed());
      await new Promise<void>((resolve) => (this.#wake = resolve));
      clearAlarm();
    }
    this.#hasNews = false;
  }

  /** Halts the attempt if the job's total timeout has elapsed. The leader fails the job once the lease is released. */
  async checkTimeout(): Promise<void> {
    const { lease, may_time_out_at } = this.job;
    if (may_time_out_at === undefined || bootClock() < may_time_out_at) return;
    const request = { process_id: lease.job_id, fencing_token: lease.fencing_token };
    try {
      const status = await this.host.transport.call<wire.FenceStatus>("CheckFence", request, this.cleanupSignal);
      if (status.timed_out) this.halt(release, "the job timed out");
    } catch {
      this.halt();
    }
  }

  // The lease.

  get halted(): boolean {
    return this.verdict !== undefined;
  }

  get held(): boolean {
    return !this.ended && this.#trust.valid;
  }

  get recording(): boolean {
    return !this.ended && !this.#yielded;
  }

  get runningSteps(): string[] {
    return Array.from(this.functions, ({ path }) => displayPath(path));
  }

  persists(tries: number): boolean {
    return this.held && (this.verdict !== release || tries < this.host.transport.connection.nodes.length);
  }

  proceed(): void {
    if (!this.halted && !this.#trust.valid) this.gone(lost);
    if (this.halted) throw new Parked();
  }

  get cleanupSignal(): AbortSignal {
    return this.#stop.signal;
  }

  cancel(reason: string): void {
    this.cancelReason = reason;
    this.changed();
  }

  halt(outcome = release, why = "the attempt has ended"): void {
    // A result gives way only to the failure to store it.
    if (this.verdict && !("result" in this.verdict && "failure" in outcome)) return;
    this.verdict = outcome;
    this.onHalt?.(why);
    this.#stop.abort(why);
    this.changed();
  }

  gone(status: wire.Status): void {
    if (this.ended) return;
    this.ended = status;
    this.transfers.abort();
    if (status.state === "lost") {
      this.warn("lease lost; stopping the workflow", { ...status.error });
      void this.host.report("lease_lost");
    } else if (status.error) {
      this.warn("the node ended the job attempt", { ...status.error });
    }
    this.halt();
  }

  // Problems.

  readonly warnings = shortLived({
    add: (code: Code, message: string) => {
      const messages = this.#warned.get(code) ?? new Set();
      if (messages.has(message) || messages.size === maxWarningsPerCode) return;
      this.#warned.set(code, messages.add(message));
      this.warn(message, { code });
      this.notes.set(message, { warning: { code, message: describe(message) } });
      this.changed();
    },
  });

  warn(message: string, fields?: Record<string, unknown>): void {
    outsideWorkflow(() => this.host.logger.warn(message, { job: this.job.lease.job_id, ...fields }));
  }

  fault(failure: wire.Failure): void {
    const { code, message: error } = failure;
    const diverged = code === codes.replayDiverged || code === codes.stepChanged;
    // A workflow in memory may have read an old setting, so only a replay from the start can fail this way.
    if ((this.keeps && this.suspension) || this.catchingUp || (this.resumed && diverged)) {
      // The error would advise repairs, such as a restart, that this job does not need.
      this.warn("the workflow in memory differs from its journal, so the next attempt replays it");
      this.halt();
    } else {
      this.warn("job attempt failed", { code, error });
      this.halt({ failure });
    }
  }

  fail(code: Code, message: string): never {
    this.fault(failureFor(code, message));
    throw new Parked();
  }

  /** Ends the attempt for an error that has left the engine. An unexpected one must not end the worker's process. */
  readonly crash = (error: unknown): undefined => {
    this.halt(error instanceof Parked ? release : { failure: this.loggedFailure("job attempt failed", error) });
  };

  failureOf(error: unknown): wire.Failure {
    return failureOf(error, (path) => this.journal.outcome(path)?.error !== undefined);
  }

  loggedFailure(message: string, error: unknown, fields?: object, site?: Error): wire.Failure {
    const failure = this.failureOf(error);
    if (failure.snooze) return failure;
    if (failure.code === codes.handlerFailed && !failure.causes?.length && isTimeout(error))
      failure.code = codes.workflowTimeout;
    this.warn(message, { ...fields, code: failure.code, error });
    return this.host.tracebacks ? { ...failure, traceback: tracebackOf(error, site) } : failure;
  }

  // Values and requests.

  async input(): Promise<unknown> {
    const { input, large_input } = this.job;
    return large_input ? await this.transfers.download("the input", large_input) : input;
  }

  keyOf(path: string): string {
    const { lease, key_id, epoch } = this.job;
    return idempotencyKey(key_id || lease.job_id, epoch, this.journal.keyPath(path));
  }

  digestFor({ digest, item }: Call): string | undefined {
    const parts = [this.registration.version ?? 1, digest];
    if (item) parts.push(item.digests.slice(0, maxItemDigests).join("/"));
    return digest || item ? parts.join(":") : undefined;
  }

  sqlStep(db: unknown, { path, digest }: Call): SqlStep {
    return new SqlStep(this, db as Database<unknown>, path, digest);
  }

  setProgress(progress: Encoded): void {
    this.notes.set("", { progress, progress_number: ++this.#reports });
    this.changed();
  }

  observeSpawn(path: string, child: Parameters<WorkerServices["observeChild"]>[0]): void {
    const submission = this.inThisAttempt(() => this.host.observeChild(child));
    this.spawns.set(path, submission);
  }

  async request(method: Method, fields: object, upload?: Upload): Promise<Reply> {
    this.#sendingBytes = shortLived(() => stringify(fields).length + (upload?.size ?? 0));
    if (upload) await this.transfers.upload("an input or result", upload);
    const reply = await this.host.request(method, { lease: this.job.lease, ...fields });
    if (!upload || "rejected" in reply || !reply.upload_expired) return reply;
    upload.expire();
    return this.request(method, fields, upload);
  }

  /** Returns the status for a JobAdvance, unless the attempt is over. */
  async advance(request: Advance, upload: Upload | undefined, holdsWork: () => boolean): Promise<wire.Status> {
    this.#holdsWork = holdsWork;
    // A replay does not write the text again that came before a record.
    await this.output.flush();
    if (this.output.abandoned) throw new Parked();
    const reply = await this.request("AdvanceJobs", request, upload);
    if ("rejected" in reply) this.fail(reply.proxyFault ?? codes.invalidStep, reply.rejected);
    if (this.#yielded && upload) this.host.receipts.keep(this.job.lease.job_id, upload);
    if (request.suspend && reply.state === "suspended" && reply.recorded.length === request.records.length)
      this.suspension = reply;
    if (!this.#yielded && reply.state !== "running") this.gone(reply);
    if (!this.recording) throw new Parked();
    this.cancelReason ??= reply.cancel_reason;
    await this.reclaimSlot();
    return reply;
  }

  // The slot of the attempt.

  /** Makes way for the jobs that may free the room for which this one waits. Spec 9.4. */
  tryYield(waitedMs: number, needsStore: boolean): boolean {
    const { slots, key } = this.host;
    if (this.#yielded || this.functions.size > 0 || waitedMs < patienceMs) return this.#yielded;
    this.#yielded = !this.halted && this.cancelReason === undefined && !this.#holdsWork();
    if (this.#yielded) this.halt(postponement(this.job));
    else if (this.halted || !slots.exclusive)
      slots.stall(key, this.job, () => this.heldBytes() + this.#sendingBytes(), needsStore);
    return this.#yielded;
  }

  /** Counts all the large values of the job, because its workflow may have retained them. */
  heldBytes(): number {
    const sizes = this.journal.calls.map((call) => call.large_value?.size ?? stringify(call).length);
    const ofInput = this.job.large_input?.size ?? stringify(this.job.input).length;
    return sizes.reduce((sum, size) => sum + size, ofInput);
  }

  async reclaimSlot(): Promise<void> {
    const { slots, key } = this.host;
    if (slots.tryTake(key, () => this.changed())) return;
    while (!this.halted && !slots.tryTake(key, () => this.changed())) await this.awaitNews(Infinity);
    this.changed(); // the wait has consumed news that was meant for the attempt
  }
}
