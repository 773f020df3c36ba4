// The parts of a workflow that can be aborted: its function, and those of `timeout`, `abortable` and `cleanup`.
import { sharedController } from "../runtime/aborts.js";

export class Block {
  readonly controller = sharedController();
  readonly signal: AbortSignal = this.controller.signal;
  readonly outer: Block | undefined;
  /** The block is a cleanup, or inside one. */
  readonly cleansUp: boolean;
  /** Its purpose is to give up what its function leaves running. */
  readonly isAbortable: boolean;
  /** How many blocks inside this one have yet to release their callers. */
  inner = 0;
  /** The function has succeeded before anything aborted the block. */
  returned = false;
  released = false;
  /** The turns in which it has rejected new calls since its abort. */
  readonly rejectedIn = new Set<number>();
  #exposed: AbortController | undefined;

  constructor(outer?: Block, kind?: "abortable" | "cleanup") {
    this.isAbortable = kind === "abortable";
    this.cleansUp = kind === "cleanup" || outer?.cleansUp === true;
    // A branch can outlive its block, and clean up later.
    while (outer?.released) outer = outer.outer;
    this.outer = outer;
  }

  /** Returns the block, this or one around it, whose success is the reason for an abort. */
  returnedWith(reason: unknown): Block | undefined {
    return this.returned && this.signal.reason === reason ? this : this.outer?.returnedWith(reason);
  }

  /** What the application gets. A success does not call its listeners, which may undo the block's work. */
  get exposedSignal(): AbortSignal {
    if (this.signal.aborted) return this.signal;
    if (!this.#exposed) {
      this.#exposed = sharedController();
      this.#exposed.signal.addEventListener("abort", (event) => {
        if (this.returned) event.stopImmediatePropagation();
      });
      this.signal.addEventListener("abort", () => this.#exposed?.abort(this.signal.reason));
    }
    return this.#exposed.signal;
  }
}

type Listener = (reason: unknown) => void;

export class Blocks {
  /** Each signal gets one native listener, because adding N of those takes N² steps. */
  readonly #listeners = new Map<AbortSignal, Set<Listener>>();
  readonly #closing = new Map<Block, () => void>();
  readonly #mayAbort: () => boolean;

  constructor(mayAbort: () => boolean) {
    this.#mayAbort = mayAbort;
  }

  /** Listens to those signals that are defined, until the returned function is called. */
  onAbort(signals: (AbortSignal | undefined)[], listener: Listener): () => void {
    const sets = signals.map((signal) => signal && this.#listenersOf(signal).add(listener));
    return () => sets.forEach((set) => set?.delete(listener));
  }

  #listenersOf(signal: AbortSignal): Set<Listener> {
    let listeners = this.#listeners.get(signal);
    if (!listeners) {
      listeners = new Set();
      this.#listeners.set(signal, listeners);
      // A listener that stayed would keep the workflow in memory until a full garbage collection.
      signal.addEventListener("abort", this.#dispatch, { once: true });
    }
    return listeners;
  }

  readonly #dispatch = (event: Event) => {
    const signal = event.target as AbortSignal;
    const listeners = this.#listeners.get(signal);
    this.#listeners.delete(signal);
    if (listeners?.size && this.#mayAbort()) for (const listener of listeners) listener(signal.reason);
  };

  /**
   * Runs a block until its function settles or it is aborted, and then until the cleanups inside it are over.
   * An aborted block throws even if its function has caught that, because the result may be incomplete.
   */
  async run<T>(block: Block, signals: (AbortSignal | undefined)[], fn: () => T | PromiseLike<T>): Promise<T> {
    const { controller, signal, outer } = block;
    const stopFollowing = this.onAbort(signals, (reason) => controller.abort(reason));
    const released = new Promise<void>((release) => this.onAbort([signal], () => this.#closing.set(block, release)));
    let outcome: Promise<T> | undefined;
    const end = (succeeded: boolean) => {
      block.returned ||= succeeded && !signal.aborted;
      if (block.returned || !succeeded) outcome = result;
      if (!signal.aborted) controller.abort(new DOMException("the function around the call has ended", "AbortError"));
    };
    if (outer) outer.inner++;
    const result = (async () => await fn())();
    result.then(
      () => end(true),
      () => end(false),
    );
    await released;
    stopFollowing();
    block.released = true;
    if (outer) outer.inner--;
    if (outcome) return outcome;
    throw signal.reason;
  }

  /** Is called between two rounds, when every aborted branch has had its chance to begin a cleanup. */
  nextRelease(): (() => void) | undefined {
    const due = [...this.#closing].filter(([block]) => block.inner === 0);
    if (due.length === 0) return undefined;
    for (const [block] of due) this.#closing.delete(block);
    return () => due.forEach(([, release]) => release());
  }

  /** A signal that outlives the workflow must not retain it. */
  close(): void {
    for (const signal of this.#listeners.keys()) signal.removeEventListener("abort", this.#dispatch);
  }
}
