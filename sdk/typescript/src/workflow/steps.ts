// Follows the runs of an attempt's steps, from their backoff until they are settled.
import { displayPath } from "../jobs/path.js";
import { codes } from "../values/codes.js";
import type * as wire from "../values/wire.js";
import { type Call, undoMark } from "./calls.js";
import { Execution } from "./execution.js";
import type { Host } from "./host.js";
import { Undos } from "./undos.js";
import type { Workflow } from "./workflow.js";

export class Steps {
  readonly running = new Set<Execution>();
  /** Their outcomes have yet to be stored. */
  readonly finished = new Map<Execution, wire.JobRecord>();
  /** These have been given up, and their functions have neither returned nor hung. */
  readonly unwinding = new Set<Execution>();
  /** The calls whose functions an earlier attempt may have started. */
  inherited = new Set<Call>();
  readonly undos: Undos;
  readonly #host: Host;
  readonly #workflow: Workflow;
  readonly #current = new Map<Call, Execution>();

  constructor(host: Host, workflow: Workflow) {
    this.undos = new Undos(host, workflow);
    this.#host = host;
    this.#workflow = workflow;
  }

  /** Returns the current run of a step, or of the function that has to send a question. */
  nextRun(call: Call): Execution | undefined {
    if (this.#current.has(call) || !call.body) return this.#current.get(call);
    const { journal } = this.#host;
    const path = call.question ? journal.get(call.path)?.send_path : call.path;
    if (!path || journal.outcome(path)) return undefined;
    const run = new Execution(this.#host, this.#workflow, call, call.body, path);
    this.#current.set(call, run);
    return run;
  }

  runAt(path: string): Execution | undefined {
    const call = this.#workflow.callAt(path);
    return call && this.#current.get(call);
  }

  /** Drops a run whose permit has been denied. */
  forget(call: Call): void {
    this.#current.get(call)?.meter.clear();
    this.#current.delete(call);
  }

  start(run: Execution): void {
    const host = this.#host;
    this.running.add(run);
    host.functions.add(run);
    void run.launch().then(() => {
      host.functions.delete(run);
      this.undos.givenUp.delete(run);
      if (this.running.delete(run) && run.record) this.finished.set(run, run.record);
      host.changed();
    });
  }

  /** Completes the record of a finished run. The step then gets another run if it needs one. */
  settle(run: Execution, record: wire.JobRecord): wire.JobRecord {
    const settlement = run.meter.settle();
    this.finished.delete(run);
    this.#current.delete(run.call);
    return { ...record, settlement: settlement && { ...settlement, ...run.pause } };
  }

  // Giving up.

  /** Interrupts the calls that were given up, and records them once their functions end. */
  stopGivenUp(): void {
    for (const call of this.#workflow.givenUp.splice(0)) {
      const run = this.#current.get(call);
      if (!run) {
        this.#recordInterruption(call);
        continue;
      }
      this.#current.delete(call);
      this.running.delete(run);
      this.finished.delete(run);
      this.unwinding.add(run);
      run.interrupt("the workflow has given up the step");
      if (this.#host.functions.has(run))
        this.undos.givenUp.set(run, { localMs: this.#host.now(), workflowMs: this.#workflow.nowMs });
    }
    this.undos.update();
    this.#noteHung();
    for (const run of this.unwinding) {
      if (this.#host.functions.has(run) && !run.hung) continue;
      this.unwinding.delete(run);
      run.meter.release();
      this.#workflow.records.push(...this.#host.permits.takeReleases());
      this.#recordInterruption(run.call, run);
    }
  }

  /** The runs whose functions have been told to stop. */
  get #stopping(): Execution[] {
    const runs = [...this.running, ...this.unwinding];
    return runs.filter((run) => run.interruptedAt < Infinity && !run.hung && this.#host.functions.has(run));
  }

  /** When a function next counts as hung, or undos stop waiting for one. */
  get nextCheckAt(): number {
    const since = this.#stopping.reduce((earliest, run) => Math.min(earliest, run.interruptedAt), Infinity);
    return Math.min(since + this.#host.host.delays.graceMs, this.undos.heldUntil ?? Infinity);
  }

  #noteHung(): void {
    const { graceMs } = this.#host.host.delays;
    for (const run of this.#stopping) {
      run.hung = this.#host.now() >= run.interruptedAt + graceMs;
      const problem = `step "${displayPath(run.path)}" still runs ${graceMs / 1000} s after it was told to stop`;
      if (run.hung) this.#host.warnings.add(codes.stepHung, `${problem}: pass its signal on`);
    }
  }

  #recordInterruption(call: Call, run?: Execution): void {
    const { path, type, turn } = call;
    if (this.#workflow.storedOutcome(call) || (type === "step" && !call.recorded)) return;
    const began = this.inherited.has(call) || this.#host.journal.get(path) !== undefined || run?.meter.started;
    let message = "the workflow stopped waiting for it";
    if (type === "step") message += `, and ${began ? fateOf(call, run) : "it had not started"}`;
    const settlement = began && call.needs?.once ? { run: 0, once: true as const } : undefined;
    this.#workflow.records.push({ path, interrupted: { message, turn }, settlement, cleanup: undoMark(call) });
  }

  /** Waits for the functions of an attempt that has halted, and returns their outcomes and releases. */
  async windDown(): Promise<wire.JobRecord[]> {
    const host = this.#host;
    const until = host.now() + host.host.delays.graceMs;
    const isBusy = () => [...this.running, ...this.unwinding].some((run) => host.functions.has(run));
    while (isBusy() && host.now() < until) await host.awaitNews(until);
    // A result that has been committed has to be the next input.
    const finished = [...this.finished].sort(([a], [b]) => Number(b.mayCommit) - Number(a.mayCommit));
    const records = finished.map(([run, record]) => this.settle(run, record));
    for (const meter of host.permits.open) meter.release();
    return [...records, ...this.#workflow.records.filter((record) => record.release), ...host.permits.takeReleases()];
  }
}

function fateOf(call: Call, run: Execution | undefined): string {
  if (call.body?.db) return "its transaction was not committed";
  if (run?.hung) return "its function is still running";
  return run?.record && !run.record.failure ? "its function completed all the same" : "it may have taken effect";
}
