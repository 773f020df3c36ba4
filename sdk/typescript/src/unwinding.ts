// Unwinds the handler of an attempt that is over, so that its finally blocks free limiters and locks.
import { createHook } from "node:async_hooks";
import { promiseHooks } from "node:v8";
import { contexts, type Frame } from "./context.js";

/** What the pending calls of an attempt throw when it unwinds. Nothing that the handler does then is recorded. */
class AttemptEnded extends Error {
  override name = "AttemptEnded";
}

/** A loop that catches every error would otherwise never end. Its next call does not settle. */
const maxRounds = 1000;

/** The calls of an attempt that cannot proceed. Unless it starts, they never settle. */
export class Unwinding {
  readonly #root: Frame;
  #parked: ((error: AttemptEnded) => void)[] = [];
  #started = false;
  #rounds = 0;

  constructor(root: Frame) {
    this.#root = root;
  }

  get started(): boolean {
    return this.#started;
  }

  /** The code that is running is a consequence of the unwinding, and not a branch that is late. */
  get isCause(): boolean {
    return reacting.has(this.#root);
  }

  park(): Promise<never> {
    return new Promise((_resolve, reject) => {
      this.#parked.push(reject);
      if (this.#started && this.#parked.length === 1) this.#schedule();
    });
  }

  start(): void {
    if (this.#started) return;
    this.#started = true;
    if (this.#parked.length > 0) this.#schedule();
  }

  #schedule(): void {
    if (++this.#rounds > maxRounds) return;
    setImmediate(() => {
      installHooks();
      react(this.#root);
      const error = new AttemptEnded("the attempt has ended: rethrow this error, and the job resumes in a replay");
      for (const reject of this.#parked.splice(0)) reject(error);
    });
  }
}

// An await keeps its own async context, so a rejection cannot mark the code that it resumes. But all the
// microtasks of one turn of the event loop have one cause. Those of a turn that the unwinding has caused get
// a mark in their context, and when they resume after I/O, that mark makes another turn its consequence.

/** The root frames of the attempts whose unwinding has caused the microtasks that are running. */
const reacting = new Set<Frame>();
const guards = new WeakSet<Promise<unknown>>();
let installed = false;

function react(root: Frame): void {
  if (reacting.has(root)) return;
  reacting.add(root);
  queueMicrotask(() => process.nextTick(() => reacting.delete(root)));
}

function installHooks(): void {
  if (installed) return;
  installed = true;
  // Before Node 24, only an async hook is sure to run once the context has been entered. From then on, it
  // misses the promises that were created before it was enabled.
  if (parseInt(process.versions.node) < 24) createHook({ before: markReaction }).enable();
  else promiseHooks.onBefore(markReaction);
  promiseHooks.onSettled(guardRejection);
}

function markReaction(): void {
  const context = contexts.getStore();
  if (context?.unwinding) react(context.frame.root);
  else if (context && reacting.has(context.frame.root)) contexts.enterWith({ ...context, unwinding: true });
}

/** The handler's own promises reject too, and one that it has not awaited yet would crash the process. */
function guardRejection(promise: Promise<unknown>): void {
  if (reacting.size === 0 || guards.has(promise)) return;
  const context = contexts.getStore();
  if (context && !reacting.has(context.frame.root)) return;
  guards.add(promise.then(undefined, () => undefined));
}
