// SIGTERM and SIGINT. A listener replaces their default action, so a process that has other work outlives them.
import { constants } from "node:os";
import type { Logger } from "./connection.js";
import { shared } from "./realm.js";

const names = ["SIGTERM", "SIGINT"] as const;
/** A process that is closing its connections needs a moment. */
const maxLingerMs = 5000;

/** What the workers of the process that listen have in common. */
interface Listeners {
  count: number;
  /** The signal for which one of them has drained, and is to end the process. */
  exitFor?: NodeJS.Signals;
}

/** Starts the shutdown of one worker. */
export class ProcessSignals {
  readonly #listeners = shared<Listeners>("signals", () => ({ count: 0 }));
  readonly #listener: (signal: NodeJS.Signals) => void;
  #received: NodeJS.Signals | undefined;

  constructor(drain: () => void) {
    this.#listener = (signal) => {
      this.#received = signal;
      // A second signal gets its default action. But later listeners must still see this one, because some, as
      // that of signal-exit, end the process if they are alone.
      process.nextTick(() => this.#stopListening());
      drain();
    };
    this.#listeners.count++;
    for (const name of names) process.on(name, this.#listener);
  }

  /** The worker has stopped. With `exit`, the process ends when the other workers have too. */
  close(exit: boolean | undefined, logger: Logger, graceMs: number): void {
    const listeners = this.#listeners;
    const signal = this.#received;
    this.#stopListening();
    listeners.count--;
    if (exit) listeners.exitFor ??= signal;
    if (listeners.count > 0) return;
    if (listeners.exitFor) exitFor(listeners.exitFor);
    if (!signal || exit !== undefined) return;
    const advice = "close its servers when app.work() resolves, or call app.work({ exit: true })";
    const warn = () => logger.warn(`the worker has stopped, but the process is still running: ${advice}`, { signal });
    setTimeout(warn, Math.min(graceMs, maxLingerMs)).unref();
  }

  #stopListening(): void {
    for (const name of names) process.off(name, this.#listener);
  }
}

function exitFor(signal: NodeJS.Signals): never {
  // The application's listeners have had the signal. The first process of a container ignores it.
  if (process.listenerCount(signal) === 0) process.kill(process.pid, signal);
  process.exit(128 + constants.signals[signal]);
}
