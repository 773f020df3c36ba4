// Runs a block while it holds a distributed lock.
import { hostname } from "node:os";
import { inspect } from "node:util";
import type { CallOptions } from "../jobs/options.js";
import { follow } from "../runtime/aborts.js";
import type { Logger } from "../runtime/logger.js";
import { clearTimeout, setTimeout } from "../runtime/real-timers.js";
import { runtime } from "../runtime/runtime.js";
import { clockCheckMs, duration, Trust } from "../runtime/time.js";
import { neutralContext } from "../runtime/timers.js";
import { defaultCertificates, watchCertificates } from "../transport/certificates.js";
import type { Connection } from "../transport/connection.js";
import type { LockEvent, LockRequest } from "../transport/lock-channel.js";
import { checkNames } from "../transport/registry.js";
import { HoldfastError, LockBusyError, LockLostError } from "../values/errors.js";
import { runHolding } from "./lock-nesting.js";
import { lockThread } from "./lock-thread.js";

export interface LockOptions extends CallOptions {
  /**
   * How long the lock stays taken after its holder has died. The default is 30 seconds, and the shortest that survives
   * a failover is 5 seconds.
   */
  ttlMs?: number;
  /**
   * Limits the wait, but not the block. 0 tries once. The error is a {@link LockBusyError}, or during an outage the
   * cluster's, a few seconds after the limit. By default there is no limit.
   */
  maxWaitMs?: number;
  /**
   * The name that observers and waiters see, such as a leader's address. Equal names still exclude each other. The
   * default is the host name.
   */
  owner?: string;
  /** The kind under which a missing lock is created, for a token that is limited to some kinds. */
  kind?: string;
  /**
   * Makes it a semaphore with up to 256 holders. Each holds one slot, which is a lock with its own fencing tokens. No
   * holder shares the name with more holders than its own call allows, and a call without slots allows one.
   */
  slots?: number;
  /** A missing lock is created as one that the cluster deletes once it has been free for 10 s. The default is true. */
  temporary?: boolean;
  /**
   * Takes the lock at once from a holder on this host that has died, and lets others take it from this process. It
   * needs Linux. The child processes of a dead holder may still be running. The default is false.
   */
  reclaim?: boolean;
  /** Aborts the wait, which then rejects with the signal's reason, or later the signal of the lock. */
  signal?: AbortSignal;
}

/** A lock that is held. */
export interface Lock {
  /** It exceeds that of every earlier holder. Send it with each write, so that a store can reject stale ones. */
  readonly fencingToken: number;
  /** The number of a semaphore's slot, from 0. It is 0 for a plain lock. */
  readonly slot: number;
  /**
   * Is aborted with a {@link LockLostError} before a rival can get the lock, and when the block has ended. Code that
   * blocks the event loop, or whose process was paused, can run before that: it has to call `check`.
   */
  readonly signal: AbortSignal;
  /** Reads the clock, and throws a {@link LockLostError} if the lock is lost or its block has ended. */
  readonly check: () => void;
}

/** The boot clock of Bun and Deno has whole seconds. */
const minTtlMs = runtime === "Node.js" ? 200 : 5000;
const maxTtlMs = 86_400_000;
const maxSlots = 256;

/** @internal */
export function lockRequest(name: string, options: LockOptions): LockRequest {
  checkNames("withLock", options, ["ttlMs", "maxWaitMs", "owner", "kind", "slots", "temporary", "reclaim"]);
  const { owner = hostname() || "unknown", kind, slots, temporary = true, reclaim = false } = options;
  const ttlMs = duration("ttlMs", options.ttlMs ?? 30_000);
  const maxWaitMs = duration("maxWaitMs", options.maxWaitMs) ?? Infinity;
  for (const [what, text] of Object.entries({ name, owner, kind: kind ?? "external" })) {
    if (typeof text !== "string" || text === "")
      throw new TypeError(`the ${what} of a lock must be a string that is not empty, got ${inspect(text)}`);
  }
  if (ttlMs < minTtlMs || ttlMs > maxTtlMs)
    throw new RangeError(`ttlMs must be from ${minTtlMs} to ${maxTtlMs} on ${runtime}, got ${ttlMs}`);
  if (slots !== undefined && !(Number.isInteger(slots) && slots >= 1 && slots <= maxSlots))
    throw new RangeError(`slots must be an integer from 1 to ${maxSlots}, got ${inspect(slots)}`);
  if (typeof temporary !== "boolean") throw new TypeError("temporary must be true or false");
  if (typeof reclaim !== "boolean") throw new TypeError("reclaim must be true or false");
  return { name, owner, ttlMs, maxWaitMs, kind, slots, temporary, reclaim };
}

/** @internal One call of `withLock`. It exists before the wait, so a grant that crosses an abort is released. */
export class LockHandle {
  readonly #connection: Connection;
  readonly #request: LockRequest;
  readonly #logger: Logger;
  readonly #controller: ReturnType<typeof follow>;
  readonly #trust = new Trust();
  readonly #granted = Promise.withResolvers<Lock>();
  readonly #ended = Promise.withResolvers<undefined>();
  #held = false;
  #loss: LockLostError | undefined;
  #renewalError: string | undefined;
  #timer: NodeJS.Timeout | undefined;

  constructor(connection: Connection, request: LockRequest, logger: Logger, signal: AbortSignal | undefined) {
    this.#connection = connection;
    this.#request = request;
    this.#logger = logger;
    this.#controller = follow(signal ? [signal] : []);
  }

  async run<T>(block: (lock: Lock) => T | PromiseLike<T>): Promise<T> {
    const connection = this.#connection;
    const { signal } = this.#controller;
    const thread = lockThread();
    const trustCertificates = (certificates?: string[]) => certificates && thread.post({ type: "trust", certificates });
    trustCertificates(defaultCertificates(connection));
    const wait = { connection, request: this.#request, trust: this.#trust.cell };
    const key = thread.acquire(wait, (event) => this.#receive(event));
    const stopWatching = neutralContext.runInAsyncScope(() => watchCertificates(connection, trustCertificates));
    signal.addEventListener("abort", () => this.#granted.reject(signal.reason));
    try {
      return await this.#runBlock(await this.#granted.promise, block);
    } finally {
      this.#lose("its block has ended");
      this.#controller.dispose();
      thread.post({ type: "end", key });
      await this.#ended.promise;
      stopWatching();
    }
  }

  async #runBlock<T>(lock: Lock, block: (lock: Lock) => T | PromiseLike<T>): Promise<T> {
    lock.check();
    lock.signal.throwIfAborted();
    try {
      const hold = { connection: this.#connection, request: this.#request, over: () => this.#loss !== undefined };
      const result = await runHolding(hold, () => block(lock));
      lock.check();
      return result;
    } catch (error) {
      // Each library has its own error for an aborted signal.
      const loss = this.#readClock();
      if (!loss || error === loss) throw error;
      throw new LockLostError(loss.lockName, loss.message, { cause: error });
    }
  }

  #receive(event: LockEvent): void {
    switch (event.type) {
      case "cluster":
        this.#connection.cluster ??= event.id;
        break;
      case "granted": {
        const { name, slots } = this.#request;
        const slot = slots ? Number(event.id.slice(`${name}/slot-`.length)) : 0;
        const check = () => {
          const loss = this.#readClock();
          if (loss) throw loss;
        };
        this.#held = true;
        this.#watchClock();
        this.#granted.resolve({ fencingToken: event.fencingToken, slot, signal: this.#controller.signal, check });
        break;
      }
      case "busy":
        this.#granted.reject(new LockBusyError(this.#request.name, event.holder));
        break;
      case "failed": {
        const { code, message, definite } = event;
        this.#granted.reject(code ? new HoldfastError(code, message, { definite }) : new Error(message));
        if (this.#held) this.#lose(message);
        break;
      }
      case "renewal":
        this.#renewalError = event.error;
        break;
      case "lost":
        this.#lose(event.reason);
        break;
      case "warn":
        this.#logger.warn(event.message, event.fields);
        break;
      case "ended":
        this.#ended.resolve(undefined);
    }
  }

  /** Aborts the signal in time, whatever the thread is waiting for. */
  #watchClock(): void {
    if (this.#readClock()) return;
    const delayMs = Math.min(this.#trust.leftMs, clockCheckMs);
    this.#timer = setTimeout(() => this.#watchClock(), delayMs);
  }

  #readClock(): LockLostError | undefined {
    if (!this.#loss && !this.#trust.valid) {
      const why = this.#renewalError ? `; the last renewal failed: ${this.#renewalError}` : "";
      this.#lose(`its lease, with a TTL of ${this.#request.ttlMs} ms, was not renewed in time${why}`);
    }
    return this.#loss;
  }

  #lose(reason: string): void {
    const { name } = this.#request;
    this.#loss ??= new LockLostError(name, `lock "${name}" is no longer held: ${reason}`);
    clearTimeout(this.#timer);
    this.#controller.abort(this.#loss);
  }
}
