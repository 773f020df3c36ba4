// Unwinds the handler of an attempt that is over, so that its finally blocks free limiters and locks.
import { excuseRejections, own } from "../jobs/rejections.js";
import { Parked } from "../runtime/aborts.js";
import { promiseHooks } from "../runtime/runtime.js";
import { afterMicrotasks } from "../runtime/time.js";
import { errorTree } from "../values/failure.js";
import { contexts, type Frame } from "./context.js";
import type { Delays } from "./delays.js";

/** What the pending calls of an attempt throw when it unwinds. Nothing that the handler does then is recorded. */
export class AttemptEnded extends Error {
  override name = "AttemptEnded";
}

/** A loop that catches every error would otherwise never end. Its next call does not settle. */
const maxRounds = 1000;

/** The calls of an attempt that cannot proceed. Unless it starts, they never settle. */
export class Unwinding {
  readonly #root: Frame;
  readonly #delays: Delays;
  #parked: ((error: AttemptEnded) => void)[] = [];
  #startedAt: number | undefined;
  #rounds = 0;
  /**
   * Is called if the unwinding seems to have reached a branch that was not waiting for the job: a finally block
   * has closed a client that it was using, or has freed the limiter that it was waiting for.
   */
  disturbed: (() => void) | undefined;

  constructor(root: Frame, delays: Delays) {
    this.#root = root;
    this.#delays = delays;
  }

  get started(): boolean {
    return this.#startedAt !== undefined;
  }

  get hasJustStarted(): boolean {
    return this.#startedAt !== undefined && performance.now() - this.#startedAt < this.#delays.reactionMs;
  }

  /** The code that is running is a consequence of the unwinding, and not a branch that is late. */
  get isCause(): boolean {
    return reacting.has(this.#root);
  }

  noteCall(): void {
    if (this.isCause) this.disturbed?.();
  }

  noteRejection(reason: unknown): void {
    const isOwn = (error: unknown) => error instanceof AttemptEnded || error instanceof Parked;
    if (!errorTree(reason).some(isOwn)) this.disturbed?.();
  }

  park(): Promise<never> {
    return new Promise((_resolve, reject) => {
      this.#parked.push(reject);
      if (this.started && this.#parked.length === 1) this.#schedule();
    });
  }

  start(): void {
    if (this.started) return;
    this.#startedAt = performance.now();
    unwindings.set(this.#root, this);
    if (this.#parked.length > 0) this.#schedule();
  }

  #schedule(): void {
    if (++this.#rounds > maxRounds) return;
    setImmediate(() => {
      prepareUnwinding();
      react(this.#root);
      inThisTurn.add(this);
      setImmediate(() => inThisTurn.delete(this));
      const error = new AttemptEnded("the attempt has ended: rethrow this error, and the job resumes in a replay");
      for (const reject of this.#parked.splice(0)) reject(own(error));
    });
  }
}

// An await keeps its own async context, so a rejection cannot mark the code that it resumes. But all the
// microtasks of one turn of the event loop have one cause. Those of a turn that the unwinding has caused get
// a mark in their context, and when they resume after I/O, that mark makes another turn its consequence.

/** The root frames of the attempts whose unwinding has caused the microtasks that are running. */
const reacting = new Set<Frame>();
const unwindings = new WeakMap<Frame, Unwinding>();
/** The unwindings that have rejected calls in this turn of the event loop. */
const inThisTurn = new Set<Unwinding>();
const guards = new WeakSet<Promise<unknown>>();
let installed = false;

function react(root: Frame): void {
  if (reacting.has(root)) return;
  reacting.add(root);
  afterMicrotasks(() => reacting.delete(root));
}

/** Node calls no hook for an await that began before the hook was installed. */
export function prepareUnwinding(): void {
  if (installed) return;
  installed = true;
  if (!promiseHooks) {
    excuseRejections(followsUnwinding);
    return;
  }
  promiseHooks.onBefore(markReaction);
  promiseHooks.onSettled(guardRejection);
}

function markReaction(): void {
  const context = contexts.getStore();
  if (context?.unwinding) react(context.frame.root);
  else if (context && reacting.has(context.frame.root)) contexts.enterWith({ ...context, unwinding: true });
}

/** The handler's own promises reject too, and one that it has not awaited yet would crash the process. */
function guardRejection(promise: Promise<unknown>): void {
  const root = contexts.getStore()?.frame.root;
  const unwinding = root && unwindings.get(root);
  // The task of a shared queue can have the context of any job.
  if ((reacting.size === 0 && !unwinding?.hasJustStarted) || guards.has(promise)) return;
  guards.add(promise.then(undefined, (reason: unknown) => unwinding?.noteRejection(reason)));
}

/** Stands in for `guardRejection` on Bun, which reports a rejection at the end of the turn, often without its context. */
function followsUnwinding(reason: unknown): boolean {
  const root = contexts.getStore()?.frame.root;
  const unwinding = root && unwindings.get(root);
  const causes = unwinding?.hasJustStarted ? [unwinding] : [...inThisTurn];
  for (const cause of causes) cause.noteRejection(reason);
  return causes.length > 0;
}
