// Tells which of the handler's calls and native timers belong together, as those of one Promise.race do.
import { createHook, executionAsyncResource } from "node:async_hooks";
import { contexts, type Frame } from "./context.js";
import { afterMicrotasks } from "./time.js";

/** What the handler does at one go, until no microtask is left. */
export class Reaction {
  /** If it reacts to an outcome, the reaction that has made the call. */
  readonly #cause: Reaction | undefined;
  /** The worker has not caused it. Something native has, such as a timer. */
  spontaneous = false;
  hasCalled = false;

  constructor(cause?: Reaction) {
    this.#cause = cause;
  }

  /** Reports whether this is the other reaction, or continues it through nothing but outcomes. */
  continues(other: Reaction): boolean {
    let cause = this.#cause;
    while (cause && cause !== other) cause = cause.#cause;
    return this === other || cause === other;
  }
}

/** The reactions of one run of the handler. */
export class Reactions {
  #current: Reaction | undefined;

  get current(): Reaction {
    if (this.#current) return this.#current;
    const reaction = this.begin();
    reaction.spontaneous = true;
    return reaction;
  }

  /** The worker lets the handler proceed. `cause` has made the call whose outcome it gets, if any. */
  begin(cause?: Reaction): Reaction {
    const reaction = new Reaction(cause);
    this.#current = reaction;
    afterMicrotasks(() => {
      if (this.#current === reaction) this.#current = undefined;
    });
    return reaction;
  }
}

/** Is called when a function starts a native timer, and returns what to call just before that fires. */
type Watcher = (frame: Frame) => () => void;

/** By the frames of the handlers. */
const watchers = new Map<Frame, Watcher>();
const onFiring = new WeakMap<object, () => void>();

const hook = createHook({
  init(_id, type, _trigger, timer) {
    const frame = type === "Timeout" ? contexts.getStore()?.frame : undefined;
    const watcher = frame && watchers.get(frame.root);
    if (frame && watcher) onFiring.set(timer, watcher(frame));
  },
  before() {
    const timer = executionAsyncResource();
    onFiring.get(timer)?.();
    // An interval that fires again is no timeout.
    onFiring.delete(timer);
  },
});

/** The hook slows down every promise of the process, so it is enabled only while a replay needs it. */
export function watchTimers(root: Frame, watcher: Watcher): void {
  watchers.set(root, watcher);
  hook.enable();
}

export function unwatchTimers(root: Frame): void {
  if (watchers.delete(root) && watchers.size === 0) hook.disable();
}
