// What a worker does for a job after it has suspended it. Spec 9.14.
import { AsyncLocalStorage } from "node:async_hooks";
import { maxPathBytes } from "../jobs/path.js";
import type { Logger } from "../runtime/logger.js";
import { isPending, isTimeout } from "../runtime/timers.js";
import { isTransient, requestTimeoutMs, type Transport } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import type { Delays } from "./delays.js";
import { disturbedBranch, type Late, unnamedCall } from "./linger.js";

/** One slow job must not make all others of its kind hold their slots for long. */
const maxKindLingerMs = 5000;
const maxRememberedJobs = 10_000;
const unwindCheckMs = 100;

/** The latest late call of a job. */
interface LateHistory {
  readonly call: wire.LateCall;
  /** Two handlers in a row have made it. A single one may come from a timer that has lost its race since. */
  readonly recurs: boolean;
  /** The fencing token of the attempt that has waited for it. */
  awaitedBy?: number;
}

/**
 * JavaScript cannot tell whether another branch is still on its way to a step, so every suspension is
 * provisional until the worker confirms it, and a call that comes late wakes the job.
 */
export class Suspensions {
  readonly #transport: Transport;
  readonly #logger: Logger;
  readonly #delays: Delays;
  /** These are by the IDs of the jobs. */
  readonly #confirmations = new Map<string, { fencingToken: number; timer: NodeJS.Timeout }>();
  readonly #unwindings = new Map<string, { fencingToken: number; unwind: () => void }>();
  readonly #lateCalls = new Map<string, LateHistory>();
  readonly #disturbed = new Map<string, true>();
  /**
   * The worker learns to linger for late calls. A branch that polls beside a wait would otherwise need a replay for
   * each of its pauses.
   */
  readonly #lingerByKind = new Map<string, number>();
  readonly #lingerByJob = new Map<string, number>();
  readonly #outside = AsyncLocalStorage.snapshot();
  #stopped = false;

  constructor(transport: Transport, logger: Logger, delays: Delays) {
    this.#transport = transport;
    this.#logger = logger;
    this.#delays = delays;
  }

  /**
   * Returns the late call that a new attempt waits for. The cluster ignores one that comes after the job has
   * resumed, which happens every time if another branch polls faster.
   */
  takeLateCall({ lease, late_call }: wire.Attempt): wire.LateCall | undefined {
    const history = this.#lateCalls.get(lease.job_id);
    if (!history || history.awaitedBy !== undefined) return late_call;
    const call = late_call ?? (history.recurs ? history.call : undefined);
    if (call?.path === history.call.path) history.awaitedBy = lease.fencing_token;
    return call;
  }

  #noteLateCall({ job_id: job, fencing_token }: wire.Lease, call: wire.LateCall): void {
    const history = this.#lateCalls.get(job);
    if (fencing_token < (history?.awaitedBy ?? 0)) return;
    remember(this.#lateCalls, job, { call, recurs: history?.call.path === call.path });
  }

  lingerMs({ kind, lease, late_call }: wire.Attempt): number {
    if (!late_call) return this.#delays.lingerMs;
    return this.#lingerByJob.get(lease.job_id) ?? this.#lingerByKind.get(kind) ?? this.#delays.lingerMs;
  }

  /** Confirms a suspension later. */
  confirmLater(lease: wire.Lease): void {
    this.#updateLater(lease, this.#delays.confirmMs, undefined);
  }

  /** A cluster that skips time waits for the confirmation, so this follows as soon as the handler is known to be idle. */
  confirmEarly({ lease, time_skipping }: wire.Attempt): void {
    if (!time_skipping || this.#confirmations.get(lease.job_id)?.fencingToken !== lease.fencing_token) return;
    this.#updateLater(lease, this.#delays.lingerMs, undefined);
  }

  /** Wakes the job instead, unless a wait does so soon. Its next attempt does not unwind before the confirmation. */
  #doubt(lease: wire.Lease): void {
    if (this.#confirmations.get(lease.job_id)?.fencingToken !== lease.fencing_token) return;
    this.#updateLater(lease, this.#delays.timeoutMs, { path: disturbedBranch, at_ms: 0 });
  }

  #updateLater({ job_id: job, fencing_token }: wire.Lease, ms: number, late: wire.LateCall | undefined): void {
    const update = () => {
      this.#confirmations.delete(job);
      void this.#update("failed to confirm suspension; the job will wake", job, {
        suspension: { fencing_token, late },
      });
    };
    this.#withdraw(job);
    // The timer would retain the async context of the handler.
    const timer = this.#outside(() => setTimeout(update, ms).unref());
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
  unwindLater({ job: attempt, unwinding, root, steps, wokenInVain }: Attempt): void {
    const { lease, time_skipping } = attempt;
    const { job_id: job, fencing_token } = lease;
    const frames = [root.frame, ...steps];
    const pendingTimers = () => frames.flatMap((frame) => frame.timers.pending);
    const timeouts = pendingTimers().filter(isTimeout);
    const patient = wokenInVain || frames.some((frame) => frame.parent);
    const confirmAt = performance.now() + (time_skipping ? 0 : this.#delays.confirmMs);
    const mayProceed = () =>
      timeouts.some(isPending) || (performance.now() < confirmAt && (patient || pendingTimers().length > 0));
    if (!wokenInVain) {
      unwinding.disturbed = () => {
        unwinding.disturbed = undefined;
        remember(this.#disturbed, job, true);
        this.#doubt(lease);
      };
    }
    const start = () => {
      this.confirmEarly(attempt);
      unwinding.start();
    };
    if (!mayProceed()) {
      start();
      return;
    }
    const unwind = () => {
      clearInterval(check);
      this.#unwindings.delete(job);
      start();
    };
    const check = setInterval(() => {
      if (!mayProceed()) unwind();
    }, unwindCheckMs).unref();
    this.#unwindings.get(job)?.unwind();
    this.#unwindings.set(job, { fencingToken: fencing_token, unwind });
  }

  /** Reports whether unwinding a handler of the job has disturbed one of its branches. */
  hasDisturbed(job: string): boolean {
    return this.#disturbed.has(job);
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
  async wake({ kind, lease }: wire.Attempt, { path, at_ms, idleMs }: Late): Promise<void> {
    const { job_id: job, fencing_token } = lease;
    this.#logger.warn("handler was still running when its job was suspended; move slow code into a step", { job });
    if (this.#confirmations.get(job)?.fencingToken === fencing_token) this.#withdraw(job);
    const late = { path: path === "" || Buffer.byteLength(path) > maxPathBytes ? unnamedCall : path, at_ms };
    this.#noteLateCall(lease, late);
    const deferred = this.#unwindings.get(job);
    if (deferred?.fencingToken === fencing_token) deferred.unwind();
    this.#learn(kind, job, Math.ceil(2 * idleMs + 250));
    await this.#update("failed to wake job", job, { suspension: { fencing_token, late } });
  }

  #learn(kind: string, job: string, lingerMs: number): void {
    this.#lingerByKind.set(kind, Math.max(this.#lingerByKind.get(kind) ?? 0, Math.min(lingerMs, maxKindLingerMs)));
    if (lingerMs > maxKindLingerMs) remember(this.#lingerByJob, job, lingerMs);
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

function remember<T>(byJob: Map<string, T>, job: string, value: T): void {
  byJob.set(job, value);
  const [oldest] = byJob.keys();
  if (oldest !== undefined && byJob.size > maxRememberedJobs) byJob.delete(oldest);
}
