import type { Logger } from "../runtime/logger.js";
import type { Ending } from "../values/failure.js";

export interface SubmitObserver {
  /** Is called once, with the ID of the stored job or else with an error. */
  end?(ending: { id?: string; error?: unknown }): void;
}

export interface Observer {
  /** Must call `start` at once, for example in the context of an AsyncLocalStorage. */
  around?(start: () => void): void;
  /** Is called once, even if the handler or step never settles. */
  end?(ending: Ending): void;
}

type ObserverOf<End> = Pick<Observer, "around"> & { end?(ending: End): void };

/** @internal One operation, as all hooks observe it. */
export class Observation<End = Ending> {
  readonly #logger: Logger;
  readonly #observers: ObserverOf<End>[] = [];

  private constructor(logger: Logger) {
    this.#logger = logger;
  }

  static begin<Hook, End = Ending>(
    hooks: readonly Hook[],
    logger: Logger,
    call: (hook: Hook) => ObserverOf<End> | undefined,
  ) {
    const observation = new Observation<End>(logger);
    for (const hook of hooks) observation.#guard(() => observation.#observers.push(call(hook) ?? {}));
    return observation;
  }

  /** Starts an async function exactly once, whatever the observers do. */
  around<T>(operation: () => Promise<T>, index = 0): Promise<T> {
    const observer = this.#observers[index];
    if (!observer) return operation();
    let started: Promise<T> | undefined;
    const start = () => (started ??= this.around(operation, index + 1));
    this.#guard(() => observer.around?.(() => void start()));
    return start();
  }

  /** Only the first call has an effect. */
  end(ending: End): void {
    for (const observer of this.#observers.splice(0).reverse()) this.#guard(() => observer.end?.(ending));
  }

  #guard(hook: () => void): void {
    try {
      hook();
    } catch (error) {
      this.#logger.warn("a hook failed", { error });
    }
  }
}

/** @internal */
export type Submission = Observation<{ id?: string; error?: unknown }>;
