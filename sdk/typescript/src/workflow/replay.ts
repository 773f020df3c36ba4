// Delivers the inputs of writes, and compares the calls that follow. Spec 17.2.
// New writes take the same way as stored ones, so the first run cannot differ from a replay.
import { displayPath } from "../jobs/path.js";
import { Parked } from "../runtime/aborts.js";
import { runtime } from "../runtime/runtime.js";
import { codes } from "../values/codes.js";
import { describe, ifUndone } from "../values/failure.js";
import { memoryOf } from "../values/memory.js";
import type * as wire from "../values/wire.js";
import { type Call, describeCalls, onlyIn, repairCommands } from "./calls.js";
import { asSchema } from "./clock.js";
import type { Host } from "./host.js";
import { Runner } from "./run.js";
import { inputOf } from "./values.js";
import { type Observer, Workflow } from "./workflow.js";

const { bun, deno, node } = process.versions;
/** A job whose first write lacks this mark has read the real clock, and might take another path with a replayable one. */
export const seededMark = " (seeded)";
export const runtimeVersion = `${runtime} ${parseInt(bun ?? deno ?? node)}`;

/** Estimates of what a workflow retains, apart from its values. */
const workflowBytes = 16 << 10;
const callBytes = 1536;
const writeBytes = 256;
/** Leaves room for the advice in a message. */
const maxThrownLength = 800;
const callsAdvice = "After a deploy, raise the version and branch on run.handlerVersion, or roll back";
const inputAdvice =
  "After a deploy that changes an input or its fields, raise the version. " +
  "Read settings, times and random values inside a step";
/** Any other remedy would serve some items twice, and others never. */
const itemsAdvice = "deploy code that restores their order, with any new items last";
const itemsMovedAdvice = `If the items of its map have moved, ${itemsAdvice}`;
const undoneAdvice =
  "To do the job's work again, restart it. Only if that call is safe after the undo, continue the job with --force";
const lenientAdvice = `If the change is harmless, run \`job release --lenient\`. ${ifUndone}`;
const unobserved: Observer = { warnings: { add: () => undefined }, fault: () => undefined };

function keptAdvice(call: Call): string {
  const safe = call.type === "child" ? "the child is safe to repeat" : "the step is safe to repeat, as a report is";
  return `After a deploy, raise the version. After a repair, if ${safe}, run it again with ${repairCommands(call)}`;
}

export class Replay {
  readonly workflow: Workflow;
  readonly run: Runner;
  /** The inputs that have reached the workflow, in their order. */
  readonly delivered = new Set<string>();
  /** The empty turns whose calls no continue has resumed yet. */
  readonly withdrawn = new Set<number>();
  /** The last turn that a write describes. */
  recordedTurn = -1;
  /** The first difference from the journal. */
  mismatch: string | undefined;
  #host: Host;
  readonly #without: ReadonlySet<string> | undefined;
  /** The paths of the calls that now have another input, by their recorded digests and patterns. */
  readonly #changed = new Map<string, string>();
  #runtime = runtimeVersion;
  /** The memory of the input and of the delivered values. Only a workflow that may be kept counts it. */
  #valueBytes = 0;

  /** With `without`, this is a rehearsal, which withdraws those inputs and has no effect on the attempt. */
  constructor(host: Host, without?: ReadonlySet<string>) {
    this.workflow = new Workflow(host.job, host.journal, host.startedMs, without ? unobserved : host);
    this.run = new Runner(host, this.workflow);
    this.#host = host;
    this.#without = without;
  }

  get host(): Host {
    return this.#host;
  }

  /** Estimates the workflow's memory, without its variables. */
  get bytes(): number {
    const entryBytes = this.workflow.calls.size * callBytes + this.#host.writes.length * writeBytes;
    return workflowBytes + entryBytes + this.#valueBytes;
  }

  /** Gives a workflow that was kept in memory to its next attempt. */
  moveTo(host: Host): this {
    this.#host = host;
    this.workflow.job = host.job;
    this.workflow.observer = host;
    this.run.moveTo(host);
    return this;
  }

  /** Replays the stored writes that the workflow has not had. The turns of the last one are new, as none follows it. */
  async start(): Promise<this> {
    const { workflow } = this;
    const { writes, job, resumed } = this.#host;
    const live = !this.#without && !job.checking;
    const kept = live ? resumed : undefined;
    const unapplied = writes.slice(kept?.applied);
    if (workflow.closed) throw new Parked(); // it has broken a rule while it was kept
    workflow.replaying = !live || unapplied.length > 0;
    if (kept) for (const path of kept.paths) workflow.notePending(workflow.callAt(path));
    else await this.#begin();
    await this.#applyAll(unapplied, live);
    this.#host.catchingUp = false;
    if (this.#without) workflow.close();
    return this;
  }

  async #begin(): Promise<void> {
    const { registration, job, writes, startedMs } = this.#host;
    const isSeeded = writes[0]?.runtime?.endsWith(seededMark) ?? writes.length === 0;
    if (isSeeded) this.workflow.seed = `${job.key_id || job.lease.job_id} ${startedMs}`;
    const stored = await this.#host.input();
    if (this.#host.keeps) this.#valueBytes += memoryOf(stored);
    await this.workflow.start(async () => {
      const input = await asSchema(() => inputOf(this.workflow, registration.input, stored));
      return await registration.handler(this.run as never, input as never);
    });
  }

  async #applyAll(writes: wire.Turns[], live: boolean): Promise<void> {
    const { workflow } = this;
    for (const write of writes) {
      if (workflow.closed) break;
      workflow.replaying = !live || write !== writes.at(-1);
      await this.apply(write);
    }
  }

  async apply(write: wire.Turns): Promise<void> {
    const { workflow } = this;
    this.#runtime = write.runtime?.replace(seededMark, "") || this.#runtime;
    this.#compareCalls(write.calls);
    for (const path of write.inputs) {
      let outcome = this.#outcomeBefore(write, path);
      if (outcome?.large_value)
        outcome = { ...outcome, recorded: undefined, value: await this.#host.transfers.load(outcome) };
      if (outcome) this.#host.transfers.delivered(outcome);
      if (this.#host.keeps) this.#valueBytes += memoryOf(outcome?.value);
      if (workflow.closed) return;
      workflow.turn++;
      workflow.nowMs = Math.max(workflow.nowMs, write.at_ms ?? 0);
      const action = this.#actionFor(path, outcome);
      if (action) await this.#host.inFirstAttempt(() => workflow.takeTurn(action));
    }
  }

  /** Returns undefined if the input has been withdrawn. */
  #outcomeBefore({ sequence = Infinity }: wire.Turns, path: string): wire.Call | undefined {
    const outcome = this.workflow.journal.outcome(path);
    return outcome && outcome.sequence < sequence && !this.#without?.has(path) ? outcome : undefined;
  }

  #actionFor(path: string, outcome: wire.Call | undefined): (() => void) | undefined {
    const { workflow } = this;
    if (!outcome) {
      this.withdrawn.add(workflow.turn);
      return () => workflow.withdraw(workflow.callAt(path)?.path ?? path);
    }
    if (outcome.type === "continue") {
      const turns = new Set(outcome.value as number[]);
      for (const turn of turns) this.withdrawn.delete(turn);
      return () => workflow.resume(turns);
    }
    const delivery = this.#deliveryOf(outcome);
    if (delivery) this.delivered.add(path);
    return delivery;
  }

  #deliveryOf(outcome: wire.Call): (() => void) | undefined {
    const { workflow } = this;
    if (outcome.type === "cancellation") return () => workflow.cancel(outcome.value as string);
    const timeout = workflow.timeouts.get(outcome.path);
    if (timeout && !workflow.done) return () => timeout.fire();
    const call = workflow.callAt(outcome.path);
    if (!call) this.#diverge(`expected the call "${displayPath(outcome.path)}", but found none`);
    return call && this.#reaches(call, outcome) ? () => workflow.deliver(call, outcome) : undefined;
  }

  #reaches(call: Call, outcome: wire.Call): boolean {
    const { workflow } = this;
    if (workflow.done || call.turn !== undefined) {
      // An earlier input of the same write may have ended the call.
      if (call.type !== "child" && (call.turn ?? workflow.ending?.turn ?? 0) <= this.recordedTurn)
        this.#diverge(`expected a wait for "${call.path}", but that call was given up`);
      return false;
    }
    if (call.type === "signal" && call.waiters.size === 0) {
      this.#diverge(`expected a wait for "${call.path}", but found none`);
      return false;
    }
    if (call.type === "step") this.compareInput(call);
    this.compareOutcome(call, outcome);
    return !workflow.fault;
  }

  compareOutcome({ path, type }: Call, outcome: wire.Call): void {
    if (outcome.interrupted) this.#diverge(`expected "${path}" to be given up, but found a wait for it`);
    else if (outcome.type !== type && outcome.path === path)
      this.workflow.stop(codes.stepChanged, `"${path}" is a ${type}, but was recorded as a ${String(outcome.type)}`);
  }

  #compareCalls(recorded: string[]): void {
    const { unrecorded, turn } = this.workflow;
    const found = describeCalls(unrecorded.keys());
    // What has followed a withdrawn input may have been a reaction to that input.
    if (found.join("\n") !== recorded.join("\n") && this.withdrawn.size === 0)
      this.#diverge(`expected ${onlyIn(recorded, found)}, but found ${onlyIn(found, recorded)}`);
    for (const call of unrecorded.values()) {
      call.recorded = !call.givenUp;
      if (call.type === "child") this.compareInput(call);
    }
    unrecorded.clear();
    this.recordedTurn = turn;
  }

  /** Precedes a write, whose new children may duplicate those that a repair has kept under other paths. */
  checkNewStarts(): void {
    const calls = [...this.workflow.unrecorded.values()];
    const children = calls.filter((call) => call.type === "child");
    for (const call of children) this.compareInput(call, { kept: true });
    for (const call of children) if (this.workflow.isNew(call)) this.checkStart(call);
    for (const call of calls)
      if (call.type === "question" && !this.workflow.journal.get(call.path)) this.checkStart(call);
  }

  compareInput(call: Call, { kept = false } = {}): void {
    const [version = "", digest, items = ""] = this.workflow.journal.get(call.path)?.digest?.split(":") ?? [];
    const itemChange = call.item?.compare(items.split("/"));
    if (itemChange === "another") {
      this.#diverge(`${call.type} "${call.path}" was recorded for another item`, itemsMovedAdvice);
      return;
    }
    const hasInputs = digest && call.digest;
    if (hasInputs ? digest === call.digest : !itemChange) return;
    const problem = `${call.type} "${call.path}" was recorded with another ${hasInputs ? "input" : "item"}`;
    // A fallback may have replaced a call that has failed, so that must not simply run again.
    let advice = kept && !this.workflow.journal.outcome(call.path)?.error ? keptAdvice(call) : inputAdvice;
    if (kept || call.item)
      advice += `. If the items of its ${call.item ? "map" : "loop"} have moved, instead ${itemsAdvice}`;
    if (Number(version) === this.#host.registration.version) {
      this.#diverge(problem, advice);
      return;
    }
    this.workflow.warnings.add(codes.replayDiverged, `${problem}, by version ${version}`);
    for (const pattern of call.item?.patternsOf(call.path) ?? [])
      if (hasInputs) this.#changed.set(`${digest} ${pattern}`, call.path);
  }

  /** Precedes the start of a call. Not even a new version may resume undone work, or repeat another item's work. */
  checkStart({ type, path, block, item, digest = "" }: Call): void {
    if (this.#host.job.workflow?.undo_only && !block.cleansUp) {
      const problem = `this repair only finishes an undo, so the workflow was stopped before "${displayPath(path)}"`;
      this.workflow.stop(codes.invalidStep, `${problem}, which is outside a cleanup. ${undoneAdvice}`);
    }
    for (const pattern of item?.patternsOf(path) ?? []) {
      const other = this.#changed.get(`${digest} ${pattern}`);
      if (!other) continue;
      const problem = `${type} "${path}" has the input recorded for "${other}"`;
      this.#diverge(problem, itemsMovedAdvice);
    }
  }

  #diverge(problem: string, advice = callsAdvice): void {
    const { workflow } = this;
    this.mismatch ??= problem;
    if (this.#without || (!workflow.job.strict && !this.#host.catchingUp)) {
      workflow.warnings.add(codes.replayDiverged, problem);
      return;
    }
    if (workflow.ending?.how === "threw")
      problem += `. The workflow has thrown: ${describe(workflow.ending.value).slice(0, maxThrownLength)}`;
    if (this.#runtime !== runtimeVersion)
      problem += `. It was recorded by ${this.#runtime}, and this worker has ${runtimeVersion}`;
    workflow.stop(codes.replayDiverged, `${problem}. ${advice}. ${lenientAdvice}`);
  }
}
