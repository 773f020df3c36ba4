// Tells which of the handler's calls and native timers belong together, as those of one Promise.race do.
import { afterMicrotasks } from "../runtime/time.js";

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
