// Starts one thread for all locks, on demand. It makes their calls, so that a blocked event loop loses no lease.
import { Worker as Thread } from "node:worker_threads";
import { neutralContext } from "../runtime/timers.js";
import type { Acquire, FromLockThread, LockEvent, ToLockThread } from "../transport/lock-channel.js";
import { describe } from "../values/failure.js";
import { threadSource } from "./lock-thread-source.js";

type Listener = (event: LockEvent) => void;

let current: LockThread | undefined;

/** @internal */
export function lockThread(): LockThread {
  // Its events belong to no caller's handler or trace.
  return (current ??= neutralContext.runInAsyncScope(() => new LockThread()));
}

/** @internal It keeps the process alive only while it has a listener. */
export class LockThread {
  // The application's flags, such as loaders and --input-type, are not meant for this script.
  readonly #thread = new Thread(threadSource, { eval: true, execArgv: [] });
  readonly #listeners = new Map<number, Listener>();
  #nextKey = 0;

  constructor() {
    let message = "the thread for locks has exited";
    this.#thread.on("message", (event: FromLockThread) => this.#deliver(event.key, event));
    this.#thread.on("error", (error) => (message = `the thread for locks has failed: ${describe(error)}`));
    this.#thread.on("exit", () => {
      current = undefined;
      for (const key of this.#listeners.keys()) {
        this.#deliver(key, { type: "failed", code: undefined, message, definite: false });
        this.#deliver(key, { type: "ended" });
      }
    });
    this.#thread.unref();
  }

  /** Starts a wait, and returns its key. The listener gets its events, up to `ended`. */
  acquire(wait: Omit<Acquire, "type" | "key">, listener: Listener): number {
    const key = this.#nextKey++;
    this.post({ ...wait, type: "acquire", key });
    if (this.#listeners.size === 0) this.#thread.ref();
    this.#listeners.set(key, listener);
    return key;
  }

  post(message: ToLockThread): void {
    this.#thread.postMessage(message);
  }

  #deliver(key: number, event: LockEvent): void {
    this.#listeners.get(key)?.(event);
    if (event.type !== "ended") return;
    this.#listeners.delete(key);
    if (this.#listeners.size === 0) this.#thread.unref();
  }
}
