// Keeps an undo from overtaking the function of a step that was given up. Spec 17.6.
import type { Call } from "./calls.js";
import type { Execution } from "./execution.js";
import type { Host } from "./host.js";
import type { Workflow } from "./workflow.js";

const maxWaitMs = 60_000;

export class Undos {
  /** When each running function was given up, on the worker's clock and the workflow's. */
  readonly givenUp = new Map<Execution, { localMs: number; workflowMs: number }>();
  heldUntil: number | undefined;
  readonly #host: Host;
  readonly #workflow: Workflow;

  constructor(host: Host, workflow: Workflow) {
    this.#host = host;
    this.#workflow = workflow;
  }

  update(): void {
    const latest = [...this.givenUp.values()].at(-1);
    const until = latest && latest.localMs + this.#waitWithin(Math.min(...this.#deadlines()) - latest.workflowMs);
    if (until && this.#host.now() < until) {
      this.heldUntil = until;
    } else if (this.heldUntil) {
      this.heldUntil = undefined;
      this.#host.changed();
    }
  }

  *#deadlines(): Generator<number> {
    const { job, leasedMs, cancelReason } = this.#host;
    const { canceledMs, nowMs, timeouts, open } = this.#workflow;
    yield leasedMs + Math.min(job.timeout_ms || Infinity, job.time_left_ms ?? Infinity);
    if (cancelReason !== undefined && job.cleanup_ms) yield (canceledMs ?? nowMs) + job.cleanup_ms;
    const calls = [...open.values()].filter((call) => call.block.cleansUp);
    const hasStep = calls.some((call) => call.body); // a timer may be about to give it up
    const stallsAll = this.#hasQueuedStart();
    for (const { block, startedMs, ms } of timeouts.values())
      if (stallsAll || (hasStep && block.cleansUp)) yield startedMs + ms;
    if (hasStep) yield* calls.flatMap((call) => call.dueMs ?? []);
  }

  #hasQueuedStart(): boolean {
    const starts = this.#workflow.records.filter((record) => "spawn" in record || "question" in record);
    return starts.some(({ path = "" }) => this.#workflow.calls.get(path)?.block.cleansUp);
  }

  /** Leaves time for the undo, because an early one is better than none. */
  #waitWithin(leftMs: number): number {
    const { graceMs } = this.#host.host.delays;
    return Math.max(leftMs > graceMs ? graceMs : 0, Math.min(leftMs / 2, maxWaitMs));
  }

  /** A canceled job makes calls only in cleanups. */
  holds(call: Call): boolean {
    return this.heldUntil !== undefined && call.block.cleansUp && !call.body?.options.undoesNothing;
  }

  /** The next attempt would not know of the function. */
  get holdsSuspension(): boolean {
    return this.heldUntil !== undefined && this.#workflow.openCleanups > 0;
  }

  /** Any write would start the children and questions that are queued. */
  get holdsWrites(): boolean {
    return this.heldUntil !== undefined && this.#hasQueuedStart();
  }
}
