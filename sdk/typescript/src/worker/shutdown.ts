// What starts the shutdown of a worker, and what becomes of the process afterwards. A listener replaces the
// default action of SIGTERM and SIGINT, so a process that has other work outlives them.
import { constants } from "node:os";
import type { Logger } from "../runtime/logger.js";
import { shared } from "../runtime/realm.js";

const names = ["SIGTERM", "SIGINT"] as const;

/** What the workers of the process have in common. */
interface Workers {
  /** Those that listen for the signals or are draining, each as its listener. */
  readonly active: Set<unknown>;
  /** What to do when none is left. */
  exit?: () => void;
  warn?: () => void;
}

export class Shutdown {
  readonly #workers = shared<Workers>("workers", () => ({ active: new Set() }));
  readonly #own: AbortSignal | undefined;
  readonly #drain: () => void;
  #received: NodeJS.Signals | undefined;
  #applicationListens = false;

  /** Calls `drain` when `own` is aborted, or without it, for SIGTERM and SIGINT. */
  constructor(own: AbortSignal | undefined, drain: () => void) {
    this.#own = own;
    this.#drain = drain;
    if (own?.aborted) {
      this.#onAbort();
    } else if (own) {
      own.addEventListener("abort", this.#onAbort);
    } else {
      this.#workers.active.add(this.#onSignal);
      // Only the first listener sees those that were added with `once`.
      for (const name of names) process.prependListener(name, this.#onSignal);
    }
  }

  readonly #onAbort = () => {
    this.#workers.active.add(this.#onSignal);
    this.#drain();
  };

  readonly #onSignal = (signal: NodeJS.Signals) => {
    this.#received = signal;
    this.#applicationListens = process.listeners(signal).some((listener) => !this.#workers.active.has(listener));
    // A second signal gets its default action. But later listeners must still see this one, because some, as that
    // of signal-exit, end the process if they are alone.
    process.nextTick(() => this.#stopListening());
    this.#drain();
  };

  /** The worker has stopped. With `exit`, the process ends when the other workers have too. */
  end(exit: boolean | undefined, logger: Logger, graceMs: number): void {
    const workers = this.#workers;
    const signal = this.#received;
    this.#stopListening();
    workers.active.delete(this.#onSignal);
    // An application with a shutdown of its own may be waiting for its load balancer.
    const patienceMs = this.#applicationListens ? 6 * graceMs : graceMs / 2;
    if (signal && exit) workers.exit = () => exitFor(signal);
    if (signal && exit === undefined) workers.warn = () => warnLater(signal, logger, patienceMs);
    if (workers.active.size > 0) return;
    workers.exit?.();
    workers.warn?.();
    workers.warn = undefined;
  }

  #stopListening(): void {
    this.#own?.removeEventListener("abort", this.#onAbort);
    for (const name of names) process.off(name, this.#onSignal);
  }
}

function exitFor(signal: NodeJS.Signals): never {
  // The application's listeners have had the signal. The first process of a container ignores it.
  if (process.listenerCount(signal) === 0) process.kill(process.pid, signal);
  process.exit(128 + constants.signals[signal]);
}

function warnLater(signal: NodeJS.Signals, logger: Logger, ms: number): void {
  const advice = "close its servers when app.work() resolves, or call app.work({ exit: true })";
  const warn = () => logger.warn(`the worker has stopped, but the process is still running: ${advice}`, { signal });
  setTimeout(warn, ms).unref();
}
