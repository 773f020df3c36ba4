import type { Logger } from "./connection.js";
import type { Transport } from "./transport.js";
import type * as wire from "./wire.js";

const defaultLingerMs = 25;
/** One slow job must not make all others of its kind hold their slots for long. */
const maxKindLingerMs = 5000;
const maxRememberedJobs = 1000;

/**
 * Decides how long an idle handler lingers before its job is suspended. JavaScript cannot tell whether
 * another branch is still on its way to a step, so the worker learns that from the calls that come late.
 */
export class Suspensions {
  readonly #transport: Transport;
  readonly #logger: Logger;
  readonly #byKind = new Map<string, number>();
  readonly #byJob = new Map<string, number>();

  constructor(transport: Transport, logger: Logger) {
    this.#transport = transport;
    this.#logger = logger;
  }

  lingerMs({ kind, lease }: wire.Attempt): number {
    return this.#byJob.get(lease.job_id) ?? this.#byKind.get(kind) ?? defaultLingerMs;
  }

  /** Wakes a job that was suspended too early. It might otherwise wait for the reply to a request it never sent. */
  async wake({ kind, lease: { job_id: job } }: wire.Attempt, idleMs: number): Promise<void> {
    const lingerMs = Math.ceil(2 * idleMs + 250);
    this.#byKind.set(kind, Math.max(this.#byKind.get(kind) ?? 0, Math.min(lingerMs, maxKindLingerMs)));
    if (lingerMs > maxKindLingerMs) this.#byJob.set(job, lingerMs);
    const [oldest] = this.#byJob.keys();
    if (oldest !== undefined && this.#byJob.size > maxRememberedJobs) this.#byJob.delete(oldest);

    this.#logger.warn("handler was still running when its job was suspended; move slow code into a step", {
      job,
      lingerMs,
    });
    try {
      await this.#transport.call("UpdateProcess", { process_id: job, not_before: {} });
    } catch (error) {
      this.#logger.warn("failed to wake job", { job, error });
    }
  }
}
