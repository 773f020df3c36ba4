import { parentPort, workerData } from "node:worker_threads";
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
  /** The latest attempt has come from a cluster with storage format 4, whose nodes know `hung` and `prefetch`. */
  traced = false;
  readonly #warnedAt = new Map<string, number>();
  readonly #accepted = new Set<string>();

  /** The worker, as its polls and heartbeats describe it. */
  get worker(): object {
    return { ...this.config.worker, hung: (this.traced && this.hung) || undefined };
  }

  warn(message: string, fields: Record<string, unknown>): void {
    this.post({ type: "warn", message, fields });
  }

  async send<T>(method: string, body: object, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    try {
      const response = await this.transport.send<T>(method, body, timeoutMs, signal);
      this.#accepted.add(method);
      return response;
    } catch (error) {
      // The next try must pass even if the node is an old one after all.
      if (error instanceof HoldfastError && error.code === "InvalidArgument" && /hung|prefetch/.test(error.message))
        this.traced = false;
      throw error;
    }
  }

  /** Logs the error of a call that will be repeated, but not every time. */
  retrying(method: string, error: unknown): void {
    if (performance.now() - (this.#warnedAt.get(method) ?? -Infinity) < repeatWarningMs) return;
    this.#warnedAt.set(method, performance.now());
    this.warn(`${method} failed; will retry`, { error: describe(error) });
  }

  /**
   * Stops the worker if the cluster has never accepted the call, which means that it is misconfigured.
   * Later rejections, as of an expired token, can be fixed while it runs. So can an old storage format.
   */
  failed(method: string, error: unknown): void {
    const rejected = error instanceof HoldfastError && error.definite && !isTransient(error);
    // A node of 0.3.0 does not know handler versions, and gives this worker no jobs until it is upgraded.
    const tooOld = rejected && error.message.includes("handler_versions");
    if (rejected && !tooOld && !this.#accepted.has(method) && !["Unsupported", "QuotaExceeded"].includes(error.code)) {
      this.post({ type: "fatal", code: error.code, message: error.message });
    } else {
      this.retrying(method, error);
    }
  }
}
