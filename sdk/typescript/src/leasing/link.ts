import { parentPort, workerData } from "node:worker_threads";
import { ownLiveness } from "../runtime/liveness.js";
import type { Logger } from "../runtime/logger.js";
import { type FromThread, perTurn, type ThreadConfig } from "../transport/channel.js";
import { isTransient, requestTimeoutMs, Transport } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";

const repeatWarningMs = 10_000;

/** The thread's links to the cluster and to the worker that started it. */
export class Link implements Logger {
  readonly config = workerData as ThreadConfig;
  readonly transport = new Transport(this.config.connection, this);
  readonly post = perTurn<FromThread>((messages) => parentPort?.postMessage(messages));
  /** Leaves time to try another node before a lease expires. */
  readonly timeoutMs = Math.min(Math.ceil(this.config.leaseMs / 4), requestTimeoutMs);
  /** The drain timeout has passed, so a request for a rerunnable job gets only one try on each node. */
  hurried = false;
  /** How many handlers are hung. */
  hung = 0;
  /** It is undefined unless the worker reclaims. */
  readonly liveness = this.config.reclaim ? ownLiveness() : undefined;
  readonly #warnedAt = new Map<string, number>();
  readonly #accepted = new Set<string>();

  /** The worker, as its polls and heartbeats describe it. */
  get worker(): object {
    return { ...this.config.worker, hung: this.hung, liveness: this.liveness };
  }

  warn(message: string, fields: Record<string, unknown>): void {
    this.post({ type: "warn", message, fields });
  }

  async send<T>(method: string, body: object, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    const response = await this.transport.send<T>(method, body, timeoutMs, signal);
    if (this.#accepted.size === 0) this.post({ type: "cluster", id: this.transport.connection.cluster });
    this.#accepted.add(method);
    return response;
  }

  /** Logs the error of a call that will be repeated, but not every time. */
  retrying(method: string, error: unknown): void {
    if (performance.now() - (this.#warnedAt.get(method) ?? -Infinity) < repeatWarningMs) return;
    this.#warnedAt.set(method, performance.now());
    this.warn(`${method} failed; will retry`, { error: describe(error) });
  }

  /**
   * Stops the worker if the cluster has never accepted the call, which means that it is misconfigured.
   * Later rejections, as of an expired token, can be fixed while it runs.
   */
  failed(method: string, error: unknown): void {
    const rejected = error instanceof HoldfastError && error.definite && !isTransient(error);
    if (rejected && !this.#accepted.has(method) && error.code !== "QuotaExceeded") {
      this.post({ type: "fatal", code: error.code, message: error.message });
    } else {
      this.retrying(method, error);
    }
  }
}
