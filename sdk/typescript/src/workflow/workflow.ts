// A workflow as a function from its inputs to its open calls. It has no clock, and does no I/O.
import { AsyncLocalStorage } from "node:async_hooks";
import { allowsChanges, type ValueChecker } from "../jobs/attempt.js";
import type { Journal } from "../jobs/journal.js";
import { captureStack, firstLine, withFrames } from "../jobs/lines.js";
import { childPath, displayPath, nameFault, nameOf, scopesOf } from "../jobs/path.js";
import type { Meter } from "../jobs/permits.js";
import { own, type Unhandled } from "../jobs/rejections.js";
import type { Author } from "../jobs/streams.js";
import { Parked } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { Heap } from "../runtime/heap.js";
import { type Code, codes } from "../values/codes.js";
import type { Conversion } from "../values/conversions.js";
import { failureFor } from "../values/failure.js";
import { type Encoded, parse } from "../values/json.js";
import type { Change } from "../values/round-trip.js";
import type { Schema } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import { Block, Blocks } from "./blocks.js";
import type { Call, Timeout, Waiter } from "./calls.js";
import { endsJob, standingFor, timeoutScope } from "./causes.js";
import type { Item, Slots } from "./items.js";
import { never, running, runRound } from "./loop.js";
import { Races, signalLoss } from "./races.js";
import type { RetainedWaits } from "./retained-waits.js";

/** An aborted loop that catches every error would never end its turn. Beyond this limit, its next call does not settle. */
const maxRejectionsInTurn = 100_000;
/** A loop that also cleans up only gets a warning, because nothing tells it from a long queue of tasks. */
const manyRejectingTurns = 100;
const maxTimeMs = 2 ** 50;

/** @internal A workflow that is dropped runs no `finally`, and so releases nothing. */
export const wakeAdvice =
  "await only calls of the run, and move native timers, I/O and shared limiters into a step. " +
  "If jobs share a limiter such as p-limit, it may have lost slots: restart the worker, or other jobs can hang";

/** @internal */
export interface RunningStep extends Author {
  readonly path: string;
  readonly signal: AbortSignal;
  readonly meter: Meter;
  readonly returned: boolean;
  /** Its function has tried to make a durable call. */
  madeCall: boolean;
  /** These are stored beside the result. */
  hints?: object;
}

/** @internal */
export interface Position {
  readonly workflow: Workflow;
  readonly block: Block;
  readonly scope: string;
  readonly item?: Item;
  /** It is undefined in workflow code. */
  readonly step?: RunningStep;
  /** The guards ignore this code, but what it logs still belongs to the job. */
  readonly isLogger?: boolean;
  /** This code gets the real time and real random numbers. */
  readonly isSchema?: boolean;
}

/** @internal */
export const positions = new AsyncLocalStorage<Position | undefined>();

/** @internal Returns the caller's position if it is the running workflow's own code, and not a step. */
export function workflowCode(): Position | undefined {
  const position = running && positions.getStore();
  if (!position || position.step || position.isLogger) return undefined;
  return position.workflow === running ? position : undefined;
}

/**
 * Exempts a function from the rules of workflow code. Use it only for logs and metrics, and a step for anything else.
 * It runs in every replay, and the workflow must not await or depend on what it does.
 */
export function outsideWorkflow<T>(fn: () => T): T {
  return positions.getStore() ? positions.run(undefined, fn) : fn();
}

/** @internal What a workflow tells its attempt at once. */
export interface Observer {
  readonly warnings: ValueChecker["warnings"];
  fault(failure: wire.Failure): void;
}

/** @internal */
export class Workflow implements ValueChecker {
  job: wire.Attempt;
  readonly journal: Journal;
  observer: Observer;
  readonly root: Position = shortLived({ workflow: this, block: new Block(), scope: "" });
  readonly blocks = new Blocks(() => !this.done && this.#checkTurn("a function has ended, or a signal was aborted,"));
  readonly races = new Races();
  turn = 0;
  nowMs: number;
  /** Without it, `Date` and `Math.random` give real values. */
  seed = "";
  /** How many random numbers each scope has drawn. */
  readonly draws = new Map<string, number>();
  /** When the job was last continued. Open timeouts count from then. */
  continuedMs = 0;
  /** An earlier run has had this turn, so it must not log, stream or report anything. */
  replaying = true;
  readonly calls = new Map<string, Call>();
  /** The calls that some branch is awaiting. */
  readonly open = new Map<string, Call>();
  /** Is set once the workflow has had many open calls. */
  retained: RetainedWaits | undefined;
  /** Identifies the waits that the node has retained. While it is undefined, no request has `wait_changes`. */
  waitToken: string | undefined;
  #waiters = 0;
  readonly timeouts = new Map<string, Timeout>();
  /** The paths of the timeouts. A key may be earlier than the deadline, and is corrected when it comes first. */
  readonly #deadlines = new Heap<string>();
  /** For each signal name, the wait that was made last. */
  readonly #newestWaits = new Map<string, Call>();
  readonly maps = new Set<Slots>();
  /** The items of maps that a continue has left without their slots. */
  readonly heldItems = new Set<Item>();
  #hadHeldItems = false;
  cancelReason: string | undefined;
  canceledMs: number | undefined;
  openCleanups = 0;
  /** What the input's schema has converted. */
  conversions: readonly Conversion[] = [];
  /** Where the workflow has started native work that may be harmless, such as hashing. */
  suspect: Error[] = [];
  /** Writes to the job's log. */
  log: ((text: string) => void) | undefined;
  readonly #names = new Map<string, "call" | "scope">();
  #rejections = 0;

  // What the attempt has to act on.
  /** The calls since the latest write, by their descriptions. */
  readonly unrecorded = new Map<string, Call>();
  readonly records: wire.JobRecord[] = [];
  /** Records of defaults that restore nothing, and so can wait for the next write. */
  readonly deferred = new WeakSet<wire.JobRecord>();
  readonly givenUp: Call[] = [];
  /** The open calls that have a stored outcome, by its sequence. */
  readonly pending = new Heap<Call>();

  // How it has ended.
  fault: wire.Failure | undefined;
  closed = false;
  /** Cleanups may still be running after that turn. With `continued`, the value is the next input. */
  ending: { how: "returned" | "threw" | "continued"; value: unknown; turn: number } | undefined;
  /** Its function has thrown an error that ends only the attempt, like a crash. */
  retries = false;
  done = false;
  /** The errors of the branches that nothing has awaited. */
  readonly unhandled: Unhandled = new Map();

  constructor(job: wire.Attempt, journal: Journal, startedMs: number, observer: Observer) {
    this.job = job;
    this.journal = journal;
    this.nowMs = startedMs;
    this.observer = observer;
  }

  get warnings(): Observer["warnings"] {
    return this.observer.warnings;
  }

  // Turns.

  start(fn: () => Promise<unknown>): Promise<void> {
    const main = () =>
      fn().then(
        (value) => this.end("returned", value),
        (error: unknown) => this.end("threw", error),
      );
    const finish = () => {
      if (!this.ending)
        this.end("threw", new Error("the workflow awaits a promise that its cancellation does not reject"));
      this.done = true;
    };
    return this.takeTurn(() => void this.blocks.run(this.root.block, [], main).then(finish, finish));
  }

  end(how: "returned" | "threw" | "continued", value: unknown): void {
    if (this.ending || !this.#checkTurn("the workflow has ended")) return;
    this.ending = { how, value, turn: this.turn };
    this.retries = how === "threw" && this.cancelReason === undefined && !endsJob(value);
    this.done = this.retries;
    this.root.block.returned = how !== "threw";
    if (this.retries) return;
    if (how !== "threw") this.#checkChildren();
    this.root.block.controller.abort(withFrames(0, () => new DOMException("the workflow has ended", "AbortError")));
  }

  async takeTurn(first: () => void): Promise<void> {
    this.#rejections = 0;
    this.#hadHeldItems ||= this.heldItems.size > 0;
    for (let next: typeof first | undefined = first; next && !this.closed; next = this.blocks.nextRelease()) {
      const action = next;
      await runRound(this, () => positions.run(this.root, action));
    }
    if (this.heldItems.size === 0) return;
    // A held item may have a lock for which the items with the slots are waiting. Inner maps come first.
    for (const slots of [...this.maps].reverse()) {
      for (const item of slots.queued) {
        if ([...this.open.values()].some((call) => call.item?.runsIn(slots))) break;
        item.resume();
      }
    }
  }

  /** Drops the workflow. None of its promises settles, so no `catch` or `finally` runs. */
  close(): void {
    this.closed = true;
    this.replaying = true;
    this.blocks.close();
  }

  // Inputs. Each of these methods begins a turn.

  deliver(call: Call, outcome: wire.Call): void {
    call.outcome = outcome;
    call.body = undefined; // its closure may retain a large value
    this.#endCall(call);
    for (const waiter of call.waiters) {
      this.retained?.remove(call, waiter);
      waiter.remaining--;
      if (waiter.remaining === 0 || (outcome.error && !waiter.settle)) waiter.resolve(call);
    }
    if (call.type === "signal" && !this.replaying) this.#warnIfSuperseded(call);
  }

  cancel(reason: string): void {
    this.cancelReason = reason;
    this.canceledMs = this.nowMs;
    this.root.block.controller.abort(new DOMException(`the job was canceled${reason && `: ${reason}`}`, "AbortError"));
  }

  withdraw(path: string): void {
    (this.timeouts.get(path) ?? this.open.get(path))?.item?.hold(this.turn);
  }

  resume(turns: Set<number>): void {
    this.continuedMs = this.nowMs;
    for (const slots of this.maps) slots.requeue(turns);
    for (const slots of this.maps) slots.fill();
  }

  // Calls.

  /** A queue or emitter may have lost the caller's async context, or have passed on that of another job. */
  get position(): Position {
    const position = positions.getStore();
    return position?.workflow === this ? position : this.root;
  }

  /** Returns the position of workflow code, and rejects any other caller. */
  locate(name: string): Position {
    const { position } = this;
    if (position.step) {
      position.step.madeCall = true;
      // The failure is final, because a retry would repeat the step's effects.
      const advice = "make the call in the workflow, where run.scope groups calls. List an AI tool in workflowTools";
      this.reject(`"${name}" is called inside a step`, advice, undefined, codes.invalidStep);
    }
    this.#checkTurn(`"${name}" is called`);
    return position;
  }

  #checkTurn(event: string): boolean {
    if (running === this) return true;
    this.reject(`${event} after something other than a call had woken the workflow`, wakeAdvice);
    return false;
  }

  /** Returns the path of a new call or scope. */
  claim(scope: string, name: string, use: "call" | "scope"): string {
    const fault = nameFault(scope, name);
    if (fault) this.fail(codes.invalidStep, `the name ${JSON.stringify(name)} ${fault}`);
    const path = childPath(scope, name);
    const first = this.#names.get(path);
    if (first && (first === "call" || use === "call")) {
      const advice = "in a loop, use run.scope, or add an ID to a name that is not that of a signal";
      this.stop(codes.invalidStep, `the name "${displayPath(path)}" is used twice: ${advice}`);
    }
    this.#names.set(path, use);
    return path;
  }

  /** A call that is aborted from the start is returned as given up, and leaves no record. */
  make(type: wire.CallType, name: string, schema?: Schema, signal?: AbortSignal): Call {
    const { scope, block, item } = this.locate(name);
    const aborted = [block.signal, signal].find((each) => each?.aborted);
    const path = aborted || this.closed ? name : this.claim(scope, name, "call");
    const { nowMs: madeMs, turn: madeTurn } = this;
    const call: Call = { type, path, schema, madeMs, madeTurn, block, item, waiters: new Set(), disposers: [] };
    if (aborted || this.closed) {
      call.givenUp = { reason: aborted?.reason };
      this.#checkDropped(call);
    } else {
      this.calls.set(path, call);
      if (type === "signal") this.#addSignalWait(call);
      this.unrecorded.set(`${type} '${path}' in turn ${this.turn}`, call);
    }
    return call;
  }

  /** Reports whether the start of a wait or child has yet to be recorded. */
  isNew(call: Call): boolean {
    return !call.givenUp && !this.journal.get(call.path);
  }

  /** Makes a call end with its block. Futures have no such tie, because other code may await them later. */
  tie(call: Call, signal?: AbortSignal): void {
    if (call.givenUp) return;
    call.disposers.push(this.blocks.onAbort([call.block.signal, signal], (reason) => this.giveUp(call, reason)));
  }

  giveUp(call: Call, reason: unknown): void {
    call.givenUp = { reason };
    this.#endCall(call);
    this.givenUp.push(call);
    for (const waiter of call.waiters) waiter.reject(reason);
    this.#checkDropped(call);
  }

  #endCall(call: Call): void {
    call.turn = this.turn;
    for (const dispose of call.disposers.splice(0)) dispose();
    this.#closeCall(call);
  }

  #closeCall(call: Call): void {
    this.open.delete(call.path);
    this.pending.delete(call);
  }

  #checkDropped(call: Call): void {
    const { type, path, block, recorded, turn, givenUp, lost } = call;
    if (this.replaying || (type !== "step" && type !== "child")) return;
    const returned = block.returnedWith(givenUp?.reason);
    if (this.cancelReason !== undefined && !block.cleansUp) {
      const problem = `${type} "${displayPath(path)}" did not start, because the job is canceled`;
      if (turn === undefined) this.warnings.add(codes.stepDropped, `${problem}: to clean up, use run.cleanup`);
    } else if (returned && !lost && !(returned.isAbortable && recorded)) {
      this.#reportDropped(call, "or wrap the task of a queue in AsyncResource.bind");
    }
  }

  /** The end of the job would cancel these. Those of a block that was aborted or is `abortable` were left on purpose. */
  #checkChildren(): void {
    if (this.replaying || this.cancelReason !== undefined || this.openCleanups > 0) return;
    for (const call of this.calls.values()) {
      const { type, outcome, block, waiters, lost, detached, awaited } = call;
      if (type !== "child" || outcome || lost || detached || (awaited && waiters.size === 0)) continue;
      const returned = block.returnedWith(block.signal.reason);
      if (!block.signal.aborted || (returned && !returned.isAbortable)) this.#reportDropped(call, "or detach it");
    }
  }

  /** Fails the job, unless it is canceled, or the call may be that of a race's loser. */
  #reportDropped({ type, path, givenUp, turn }: Call, remedy: string): void {
    const problem = `${type} "${displayPath(path)}" was given up, because its caller has returned`;
    const message = `${problem}: await it, leave it inside run.abortable if it is not needed, ${remedy}`;
    const isCutShort = this.ending?.how === "continued" && this.races.undecided > 0;
    const mayHaveLost = isCutShort || this.races.mayOwn(givenUp !== undefined && turn === undefined);
    if (mayHaveLost || this.cancelReason !== undefined) this.warnings.add(codes.stepDropped, message);
    else this.stop(codes.invalidStep, message);
  }

  #addSignalWait(call: Call): void {
    const name = nameOf(call.path);
    const previous = this.#newestWaits.get(name);
    const loss = previous && !this.replaying && signalLoss(previous, this.turn);
    if (loss) this.stop(codes.invalidStep, loss);
    this.#newestWaits.set(name, call);
  }

  /** Nothing tells the loser of a custom race from a branch that still needs its signal, so the wait has to stay open. */
  #warnIfSuperseded({ path, madeTurn }: Call): void {
    const name = nameOf(path);
    const isLater = (call: Call) => call.type === "signal" && call.madeTurn > madeTurn && nameOf(call.path) === name;
    const newest = this.#newestWaits.get(name);
    if (!newest || !isLater(newest)) return;
    const later = this.open.get(newest.path) ?? [...this.open.values()].find(isLater);
    if (!later) return;
    const fact = `"${displayPath(path)}" took a signal while "${displayPath(later.path)}" was waiting`;
    const advice = "if it had lost a Promise.race, that signal is lost: use run.select with run.onSignal";
    this.warnings.add(codes.signalDropped, `${fact}; ${advice}`);
  }

  /** Resolves with the call with which `count` of them have their outcomes, or one has failed. */
  wait(calls: Call[], count = 1, settle = false, signal?: AbortSignal): Promise<Call> {
    const { block } = this.locate(calls[0]?.path ?? "");
    const obstacle = calls.find((call) => call.givenUp)?.givenUp ?? (block.signal.aborted ? block.signal : undefined);
    if (obstacle || this.closed) return this.rejectCall(obstacle?.reason);
    return new Promise((resolve, reject) => {
      const leave = <T>(end: (result: T) => void, result: T) => {
        stopListening();
        for (const call of calls) {
          call.waiters.delete(waiter);
          this.retained?.remove(call, waiter);
          if (call.waiters.size === 0) this.#closeCall(call);
        }
        end(result);
      };
      const waiter: Waiter = {
        number: ++this.#waiters,
        remaining: count,
        isGroup: count > 1,
        settle,
        resolve: (last) => leave(resolve, last),
        reject: (reason) => leave(reject, reason),
      };
      const stopListening = this.blocks.onAbort([block.signal, signal], (reason) => waiter.reject(reason));
      for (const call of calls) {
        call.waiters.add(waiter);
        this.open.set(call.path, call);
        this.retained?.add(call, waiter);
        this.notePending(call);
        if (call.timeoutPath) this.#deadlines.set(call.timeoutPath, 0);
      }
    });
  }

  /** Marks a call as pending if it is open and has a stored outcome. */
  notePending(call: Call | undefined): void {
    if (!call || !this.open.has(call.path)) return;
    const stored = this.storedOutcome(call);
    if (stored) this.pending.set(call, stored.sequence);
  }

  async rejectCall(reason: unknown): Promise<never> {
    const { step, block } = this.position;
    if (step) throw own(new Parked("a step cannot make durable calls"));
    if (this.closed) return never();
    if (block.signal.aborted) block.rejectedIn.add(this.turn);
    const spins = ++this.#rejections > maxRejectionsInTurn;
    if (spins || block.rejectedIn.size > manyRejectingTurns) {
      const advice = "call run.signal.throwIfAborted() where a loop catches errors";
      this.warnings.add(codes.stepDropped, `the workflow keeps making calls after their abort: ${advice}`);
    }
    if (spins) return never();
    throw reason;
  }

  /** Returns a function that clears the timeout. Only a timeout that fires is stored. */
  startTimeout(name: string, ms: number, expire: (error: Error) => void, wait?: Call): () => void {
    const { scope, block, item } = this.position;
    const path = this.claim(timeoutScope, displayPath(childPath(scope, name)), "call");
    const message = `the timeout "${name}"${scope && ` in "${displayPath(scope)}"`} has elapsed after ${ms} ms`;
    const error = new DOMException(message, "TimeoutError"); // only now does the stack have the workflow's line
    const fire = () => expire(standingFor(error, [path]));
    this.timeouts.set(path, { ms, startedMs: this.nowMs, block, item, wait, fire });
    this.#deadlines.set(path, this.nowMs);
    if (wait) wait.timeoutPath = path;
    return () => {
      this.timeouts.delete(path);
      this.#deadlines.delete(path);
    };
  }

  /** Returns the earliest timeout that can fire, or one without a path and a deadline. */
  nextTimeout(): { path: string; untilMs: number } {
    // An item that has got its slot back has deadlines again.
    if (this.#hadHeldItems) for (const path of this.timeouts.keys()) this.#deadlines.set(path, 0);
    this.#hadHeldItems = false;
    for (let first = this.#deadlines.first; first && first.key < Infinity; first = this.#deadlines.first) {
      const untilMs = this.#deadlineOf(first.item);
      if (untilMs === first.key) return { path: first.item, untilMs };
      this.#deadlines.set(first.item, untilMs);
    }
    return { path: "", untilMs: Infinity };
  }

  #deadlineOf(path: string): number {
    const timeout = this.timeouts.get(path);
    if (!timeout || timeout.item?.held || timeout.wait?.waiters.size === 0) return Infinity;
    const startedMs = Math.max(timeout.startedMs, this.continuedMs, timeout.item?.resumedMs ?? 0);
    return Math.min(startedMs + timeout.ms, maxTimeMs);
  }

  /** That of a question may be the failure of the step that sends it. */
  storedOutcome(call: Call): wire.Call | undefined {
    const entry = this.journal.get(call.path);
    if (!entry || entry.done) return entry;
    const sent = this.journal.outcome(entry.send_path ?? "");
    return sent?.error ? sent : undefined;
  }

  /** Returns the call that an outcome belongs to. */
  callAt(path: string): Call | undefined {
    if (this.calls.has(path)) return this.calls.get(path);
    const [scope = ""] = scopesOf(path);
    const outer = this.calls.get(scope);
    return outer?.type === "question" ? outer : undefined;
  }

  recordDefaults(path: string, result: Encoded, restores: boolean): void {
    const record = { path, result };
    this.journal.defaults.set(path, parse(result.text));
    this.records.push(record);
    if (!restores) this.deferred.add(record);
  }

  // Problems.

  accept(what: string, change: Change | undefined): void {
    if (change && !allowsChanges(this.job)) this.fail(codes.outputRefused, `${what} ${change.message}`);
    if (change) this.warnings.add(codes.valueChanged, `${what} ${change.message}`);
  }

  /** Ends the attempt, whatever the workflow catches. */
  stop(code: Code, message: string): void {
    if (this.fault) return;
    const fault = failureFor(code, message);
    this.fault = fault;
    this.close();
    outsideWorkflow(() => this.observer.fault(fault));
  }

  fail(code: Code, message: string): never {
    this.stop(code, message);
    throw own(new Parked(message));
  }

  reject(violation: string, advice: string, stacks = [captureStack()], code: Code = codes.notDeterministic): void {
    const line = firstLine([...stacks, ...this.suspect]);
    this.stop(code, `${violation}, ${line ? `at ${line}` : this.whereabouts}: ${advice}`);
  }

  get whereabouts(): string {
    const latest = [...this.calls.keys()].at(-1);
    return latest ? `after its call "${displayPath(latest)}"` : "before its first call";
  }
}
