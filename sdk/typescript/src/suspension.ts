// What a worker does for a job after it has suspended it. Spec 9.14.
import type { Logger } from "./connection.js";
import type { Frame } from "./context.js";
import type { Delays } from "./delays.js";
import { HoldfastError } from "./errors.js";
import type { Late } from "./linger.js";
import { maxPathBytes } from "./path.js";
import { isPending } from "./timers.js";
import { isTransient, requestTimeoutMs, type Transport } from "./transport.js";
import type { Unwinding } from "./unwinding.js";
import type * as wire from "./wire.js";

/** One slow job must not make all others of its kind hold their slots for long. */
const maxKindLingerMs = 5000;
const maxRememberedJobs = 1000;
const unwindCheckMs = 100;
/** Stands for a late wait or report. A node takes an empty path for a wake without a call. */
const unnamedCall = "work.unnamed";

/**
 * JavaScript cannot tell whether another branch is still on its way to a step, so every suspension is
 * provisional until the worker confirms it, and a call that comes late wakes the job.
 */
export class Suspensions {
  readonly #transport: Transport;
  readonly #logger: Logger;
  readonly #delays: Delays;
  /** These two are by the IDs of the jobs. */
  readonly #confirmations = new Map<string, { fencingToken: number; timer: NodeJS.Timeout }>();
  readonly #unwindings = new Map<string, { fencingToken: number; unwind: () => void }>();
  /** A cluster before storage format 4 stores no late call, so the worker learns to linger for it. */
  readonly #lingerByKind = new Map<string, number>();
  readonly #lingerByJob = new Map<string, number>();
  #stopped = false;

  constructor(transport: Transport, logger: Logger, delays: Delays) {
    this.#transport = transport;
    this.#logger = logger;
    this.#delays = delays;
  }

  lingerMs({ kind, lease, traced }: wire.Attempt): number {
    if (traced) return this.#delays.lingerMs;
    return this.#lingerByJob.get(lease.job_id) ?? this.#lingerByKind.get(kind) ?? this.#delays.lingerMs;
  }

  /** Confirms a suspension later. Call it outside of the handler's async context, which the timer would retain. */
  confirmLater({ job_id: job, fencing_token }: wire.Lease): void {
    const confirm = () => {
      this.#confirmations.delete(job);
      void this.#update("failed to confirm suspension; the job will wake", job, { suspension: { fencing_token } });
    };
    this.#withdraw(job);
    const timer = setTimeout(confirm, this.#delays.confirmMs).unref();
    this.#confirmations.set(job, { fencingToken: fencing_token, timer });
  }

  #withdraw(job: string): void {
    clearTimeout(this.#confirmations.get(job)?.timer);
    this.#confirmations.delete(job);
  }

  /**
   * Unwinds a suspended handler as soon as it cannot proceed by itself. Until then, rejecting a wait could
   * end a race that a native timer, or the work of a step around that wait, is about to win.
   */
  unwindLater({ job_id: job, fencing_token }: wire.Lease, unwinding: Unwinding, frames: Frame[]): void {
    const pendingTimers = () => frames.flatMap((frame) => frame.timers?.pending ?? []);
    const timers = pendingTimers();
    const insideStep = frames.some((frame) => frame.parent);
    const confirmAt = performance.now() + this.#delays.confirmMs;
    const mayProceed = () =>
      timers.some(isPending) || (performance.now() < confirmAt && (insideStep || pendingTimers().length > 0));
    if (!mayProceed()) {
      unwinding.start();
      return;
    }
    const unwind = () => {
      clearInterval(check);
      this.#unwindings.delete(job);
      unwinding.start();
    };
    const check = setInterval(() => {
      if (!mayProceed()) unwind();
    }, unwindCheckMs).unref();
    this.#unwindings.get(job)?.unwind();
    this.#unwindings.set(job, { fencingToken: fencing_token, unwind });
  }

  /** The job is no longer suspended. */
  forget(job: string): void {
    this.#withdraw(job);
    this.#unwindings.get(job)?.unwind();
  }

  /** The worker has stopped. The jobs that it has not confirmed wake by themselves. */
  stop(): void {
    this.#stopped = true;
    for (const job of [...this.#confirmations.keys(), ...this.#unwindings.keys()]) this.forget(job);
  }

  /** Wakes a job that was suspended too early. It might otherwise wait for the reply to a request it never sent. */
  async wake({ kind, lease, traced }: wire.Attempt, { path, at_ms, idleMs }: Late): Promise<void> {
    const { job_id: job, fencing_token } = lease;
    this.#logger.warn("handler was still running when its job was suspended; move slow code into a step", { job });
    if (this.#confirmations.get(job)?.fencingToken === fencing_token) this.#withdraw(job);
    const deferred = this.#unwindings.get(job);
    if (deferred?.fencingToken === fencing_token) deferred.unwind();
    if (!traced) this.#learn(kind, job, Math.ceil(2 * idleMs + 250));
    const late = { path: path === "" || Buffer.byteLength(path) > maxPathBytes ? unnamedCall : path, at_ms };
    const update = traced ? { suspension: { fencing_token, late } } : { not_before: {} };
    await this.#update("failed to wake job", job, update);
  }

  #learn(kind: string, job: string, lingerMs: number): void {
    this.#lingerByKind.set(kind, Math.max(this.#lingerByKind.get(kind) ?? 0, Math.min(lingerMs, maxKindLingerMs)));
    if (lingerMs > maxKindLingerMs) this.#lingerByJob.set(job, lingerMs);
    const [oldest] = this.#lingerByJob.keys();
    if (oldest !== undefined && this.#lingerByJob.size > maxRememberedJobs) this.#lingerByJob.delete(oldest);
  }

  async #update(warning: string, job: string, update: object): Promise<void> {
    const send = () => this.#transport.send("UpdateProcess", { process_id: job, ...update }, requestTimeoutMs);
    // After a confirmation nothing else would wake the job, so this outlasts an outage.
    const persists = (tries: number, error: HoldfastError) =>
      isTransient(error) && (!this.#stopped || tries < this.#transport.connection.nodes.length);
    try {
      await this.#transport.retry({ signal: undefined, persists }, send);
    } catch (error) {
      const deleted = error instanceof HoldfastError && error.code === "NotFound";
      if (!deleted) this.#logger.warn(warning, { job, error });
    }
  }
}
