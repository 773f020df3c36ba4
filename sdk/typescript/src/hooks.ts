import type { Logger } from "./connection.js";
import type { Run } from "./run.js";

/**
 * Observes submissions, attempts and steps, for tracing and metrics. A hook is called when its operation
 * starts. It cannot change the outcome: what it throws is only logged.
 */
export interface Hooks {
  /** Is called for each submitted job and each new child. It may change the labels, of which a job can have 16. */
  submit?(job: { readonly kind: string; readonly labels: Record<string, string> }): SubmitObserver | undefined;
  /** Is called for each attempt, which is over when its outcome is stored. */
  attempt?(run: Run): Observer | undefined;
  /** Is called for each run of a step's function, so not for a replayed step. `name` includes its scopes. */
  step?(run: Run, name: string): Observer | undefined;
}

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

/** How an attempt, or a run of a step, has ended. */
export interface Ending {
  /**
   * `retried` is a failure that is not final, unless the job has used up its attempts. `waiting` is a
   * suspension or a snooze, `released` a shutdown, and `lost` a lost lease.
   */
  outcome: "completed" | "failed" | "retried" | "waiting" | "cancelled" | "released" | "lost";
  /** Set if the outcome is `failed` or `retried`. */
  error?: { code: string; message: string };
}

/** @internal One operation, as all hooks observe it. */
export class Observation<End = Ending> {
  readonly #logger: Logger;
  readonly #observers: { around?(start: () => void): void; end?(ending: End): void }[] = [];

  constructor(
    hooks: readonly Hooks[],
    logger: Logger,
    begin: (hooks: Hooks) => { around?(start: () => void): void; end?(ending: End): void } | undefined,
  ) {
    this.#logger = logger;
    for (const each of hooks) this.#guard(() => this.#observers.push(begin(each) ?? {}));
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
