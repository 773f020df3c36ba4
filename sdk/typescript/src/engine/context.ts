import { AsyncLocalStorage } from "node:async_hooks";
import type { Meter } from "../jobs/permits.js";
import type { Author } from "../jobs/streams.js";
import { Timers } from "../runtime/timers.js";
import type * as wire from "../values/wire.js";
import type { MapItem } from "./map-slots.js";
import type { Order } from "./order.js";
import type { Reactions } from "./reactions.js";
import { Rivals } from "./rivals.js";

/** One run of the handler, or of a step's function. */
export class Frame implements Author {
  readonly parent: Frame | undefined;
  readonly root: Frame;
  readonly path: string;
  readonly order: Order;
  readonly timers = new Timers();
  readonly rivals: Rivals;
  /** The paths that it has used. A step that runs again has a new frame, in which they are free again. */
  readonly names = new Map<string, wire.CallType | "scope">();
  /** The calls that it has given up, and the records of those that have not been sent. */
  readonly givenUp = new Map<string, wire.Call>();
  readonly unsent: { path: string; interrupted: object }[] = [];
  /** For each child that it has given up waiting for: the number of its next wait. */
  readonly waits = new Map<string, number>();
  /** The paths of the waits for signals that it has started, and of all waits whose signals it has got. */
  readonly signalWaits = new Set<string>();
  readonly delivered = new Set<string>();
  /** How many of its calls are pending. */
  calls = 0;
  /** The progress reports among them that nothing waits for. */
  readonly #unawaited = new Set<Promise<void>>();
  /** How many of its branches are running in `Run.cleanup`. */
  cleanups = 0;
  /** How many calls it has made. In the handler's own frame, that identifies a stretch of text in every replay. */
  callsMade = 0;
  /** How many of them have a name. Unlike the number of all calls, it is the same in every language. */
  namedCalls = 0;
  readonly streams = new Map<string, { source: string; half: string }>();
  dropsLog = false;
  /** The function has been called. */
  entered = false;
  /** The size of its result, unless that is in a record. */
  resultBytes = 0;
  returned = false;
  /** It has returned a result, so a call that its branches still make was not awaited. */
  succeeded = false;
  /** It runs inside of `Run.cleanup`, so a cancellation does not abort its signal. */
  cleanup = false;
  /** A replay has held one of its calls. */
  hasHeld = false;
  /** It has spent noticeable time outside of calls. */
  hasWorked = false;
  /** The path of the future that it has returned, if the job must not be suspended while it waits for that. */
  pinnedBy: string | undefined;
  /** The permit and the usage of a step's run. */
  meter: Meter | undefined;
  /** Go with the result of a step that has turned an error into that result. */
  hints: { traceback: string } | undefined;
  /** It is the function of a SQL step. */
  transactional = false;
  /** A call in it, or in a step inside of it, will never settle. */
  parked = false;
  /** In the handler's frame, until the attempt is over: writes to the job's log. */
  log: ((source: Frame, text: string) => void) | undefined;
  /** Likewise: takes a line of the application's logger during a replay, and reports whether it has. */
  holdLine: ((emit: () => unknown) => boolean) | undefined;

  constructor(parent: Frame | undefined, path: string, order: Order, reactions: Reactions) {
    this.parent = parent;
    this.root = parent?.root ?? this;
    this.path = path;
    this.order = order;
    this.rivals = new Rivals(order, reactions);
  }

  /** Its function has returned. */
  end(succeeded: boolean): void {
    this.returned = true;
    this.succeeded = succeeded;
    this.order.end();
  }

  /** A step is in flight from before its function starts until its outcome is stored, except during its own calls. */
  get inFlight(): boolean {
    return this.returned || this.calls === 0;
  }

  /** Its own code is known to be running. */
  get working(): boolean {
    return this.entered && !this.returned && this.calls <= this.#unawaited.size;
  }

  /** Returns a promise for a call, during which the function counts as working unless it awaits that promise. */
  inBackground(call: Promise<void>): Promise<void> {
    const forget = () => this.#unawaited.delete(call);
    this.#unawaited.add(call);
    call.then(forget, forget);
    return new LazyPromise(() => {
      forget();
      return call;
    });
  }

  /** One of its branches is in a call or a cleanup. */
  get busy(): boolean {
    return this.calls + this.cleanups > 0;
  }

  /** This function, or one around it, has returned, so its waits no longer matter. */
  get abandoned(): boolean {
    return this.returned || (this.parent?.abandoned ?? false);
  }

  isInside(outer: Frame): boolean {
    return this.parent === outer || (this.parent?.isInside(outer) ?? false);
  }
}

/** Where a call is made. */
export interface Context {
  readonly frame: Frame;
  readonly scope: string;
  readonly signal: AbortSignal;
  readonly cleanup: boolean;
  /** The innermost item of a map in the frame. */
  readonly item?: MapItem;
  /** The timeout of a step that is the first to abort the signal. */
  readonly timeout?: { readonly at: number; readonly fire?: () => void };
  /** The caller runs in another job's async context, or in none, and so has lost its scope. */
  readonly foreign?: boolean;
  /** The context has passed through another job, so it may be that of another call of its own job. */
  readonly leaked?: boolean;
  /** The caller runs because its attempt unwinds. */
  readonly unwinding?: boolean;
}

export const contexts = new AsyncLocalStorage<Context>();

/** A promise whose work starts only when something waits for its value. A mere `catch` does not. */
export class LazyPromise<T> extends Promise<T> {
  static override readonly [Symbol.species] = Promise;
  readonly #start: () => Promise<T>;
  #started: Promise<T> | undefined;

  constructor(start: () => Promise<T>) {
    super(() => undefined);
    this.#start = start;
  }

  override then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const chain = () => {
      this.#started ??= this.#start();
      return this.#started.then(onFulfilled, onRejected);
    };
    return onFulfilled ? chain() : new LazyPromise(chain);
  }
}
