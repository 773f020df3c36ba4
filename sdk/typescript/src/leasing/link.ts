import { setTimeout as sleep } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { type Liveness, ownLiveness } from "../runtime/liveness.js";
import type { Logger } from "../runtime/logger.js";
import { type FromThread, perTurn, type ThreadConfig } from "../transport/channel.js";
import { isTransient, requestTimeoutMs, Transport } from "../transport/transport.js";
import { HoldfastError } from "../values/errors.js";
import { describe } from "../values/failure.js";

const repeatWarningMs = 10_000;
/** How a node of 0.4.0 rejects workflows: in JSON, and in a request that a newer node has forwarded. */
const workflowsUnknown = /worker\.workflows: unknown field|field 9 of JobWorker/;
const livenessUnknown = /worker\.liveness: unknown field|field 10 of JobWorker/;

type Body = { worker?: ThreadConfig["worker"] & { liveness?: Liveness }; wait_ms?: number };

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
  /** It is undefined unless the worker reclaims. */
  liveness = this.config.reclaim ? ownLiveness() : undefined;
  readonly #warnedAt = new Map<string, number>();
  readonly #accepted = new Set<string>();

  /** The worker, as its polls and heartbeats describe it. */
  get worker(): object {
    return { ...this.config.worker, hung: (this.traced && this.hung) || undefined, liveness: this.liveness };
  }

  warn(message: string, fields: Record<string, unknown>): void {
    this.post({ type: "warn", message, fields });
  }

  async send<T>(method: string, body: object, timeoutMs: number, signal?: AbortSignal): Promise<T> {
    try {
      const response = (await this.#sendWithLiveness(method, body, timeoutMs, signal)) as T;
      this.#accepted.add(method);
      return response;
    } catch (error) {
      // The next try must pass even if the node is an old one after all.
      if (error instanceof HoldfastError && error.code === "InvalidArgument" && /hung|prefetch/.test(error.message))
        this.traced = false;
      throw error;
    }
  }

  /** Proceeds without the option, because a node is too old for it. */
  stopReclaiming(error: unknown): void {
    const message = "reclaim needs Holdfast 0.7 on every node; it is off until this worker restarts";
    if (this.liveness) this.warn(message, { error: describe(error) });
    this.liveness = undefined;
  }

  async #sendWithLiveness(method: string, body: Body, timeoutMs: number, signal?: AbortSignal): Promise<object> {
    try {
      return await this.#sendWithWorkflows(method, body, timeoutMs, signal);
    } catch (error) {
      if (!body.worker?.liveness || !livenessUnknown.test(describe(error))) throw error;
      this.stopReclaiming(error);
      const worker = { ...body.worker, liveness: undefined };
      return this.#sendWithWorkflows(method, { ...body, worker }, timeoutMs, signal);
    }
  }

  /** Every request tries them first, so that no job starts as a plain one after the upgrade of a 0.4.0 node. */
  async #sendWithWorkflows(method: string, body: Body, timeoutMs: number, signal?: AbortSignal): Promise<object> {
    const send = (fields: Body) => this.transport.send<object>(method, fields, timeoutMs, signal);
    const { worker, wait_ms } = body;
    if (!worker?.workflows) return send(body);
    const response = await send(body).catch((error: unknown) => {
      if (!workflowsUnknown.test(describe(error))) throw error;
      // Such a node also rejects a worker without kinds, and can have no jobs for it.
      if (worker.kinds.length === 0) return sleep(wait_ms, { attempts: [], statuses: [] }, { signal });
      return send({ ...body, worker: { ...worker, workflows: undefined } });
    });
    if (method === "PollJobs" && worker.workflows.length > 0 && !("workflows" in response))
      this.retrying("starting workflows", "they need storage format 5: upgrade all nodes, and remove --hold-format");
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
