import { childPath, scopesOf } from "../jobs/path.js";
import { Future } from "../jobs/run.js";
import { handled, Parked } from "../runtime/aborts.js";
import type { Upload } from "../transport/large.js";
import { type Schema, validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import { checkFrame, claim, clearance, deliver, enter, knownOutcome, locate, openWait } from "./calls.js";
import { outcomeOf, record, type Site } from "./calls.js";
import type { Context } from "./context.js";
import type { Waiting } from "./exchange.js";
import { noteDelivery } from "./undelivered.js";

/** @internal */
export type WriteStart = (fields: object, upload?: Upload) => Promise<wire.Call>;

/** @internal */
export class PlainFuture<T> extends Future<T> {
  readonly #attempt: Attempt;
  /** @internal It is empty if the attempt had halted when the future was created. */
  readonly path: string = "";
  /** @internal */
  readonly schema: Schema<unknown, T> | undefined;
  /** @internal */
  readonly type: wire.CallType;
  /** @internal Is set if a strict replay has held the future, and resolves when it has started. */
  readonly held: Promise<void> | undefined;
  /** @internal The scope of the recorded future that it stands for, if one of the two has lost its own. */
  readonly movedTo: string | undefined;

  /** @internal `start` gets `write` if the future is new, and passes it the record that starts the future. */
  constructor(
    attempt: Attempt,
    name: string,
    type: wire.CallType,
    start: (path: string, write?: WriteStart) => unknown,
    schema?: Schema<unknown, T>,
  ) {
    super();
    this.#attempt = attempt;
    this.schema = schema;
    this.type = type;
    const site = locate(attempt, name);
    const { context, order, path } = site;
    context.frame.callsMade++;
    attempt.active(path);
    attempt.warnings.ifDropped(context.frame, path, "did not run");
    try {
      attempt.proceed();
      checkFrame(attempt, context);
      claim(attempt, site, type);
      this.held = attempt.replay.admit(context, order, path);
      const fresh = !attempt.journal.get(path) && !outcomeOf(attempt, context, path);
      start(path, fresh ? (fields, upload) => this.#write(site, fields, upload) : undefined);
      this.path = path;
      if (type === "signal") context.frame.signalWaits.add(path);
      if (site.moved) [this.movedTo = ""] = scopesOf(path);
    } catch (error) {
      if (!(error instanceof Parked)) throw error;
    }
  }

  #write({ context, order, path }: Site, fields: object, upload: Upload | undefined): Promise<wire.Call> {
    const attempt = this.#attempt;
    const write = () => {
      // A future that was held may have been interrupted meanwhile.
      if (outcomeOf(attempt, context, path)) throw new Parked();
      return record(attempt, context, { path, cleanup: attempt.replay.isCleanup(order, path), ...fields }, upload);
    };
    return this.held ? handled(this.held.then(write)) : write();
  }

  /** @internal */
  belongsTo(attempt: Attempt): boolean {
    return this.#attempt === attempt;
  }

  then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    const attempt = this.#attempt;
    const { context } = attempt;
    return enter(attempt, context, () => resolve(attempt, context, this)).then(onFulfilled, onRejected);
  }
}

/**
 * @internal One wait of a function for a future. An interruption stays recorded, so the function's next wait
 * for that child has a path of its own. Spec 9.15.
 */
export class Wait<T = unknown> {
  readonly #attempt: Attempt;
  readonly #context: Context;
  readonly #repeats: boolean;
  readonly future: PlainFuture<T>;
  #number: number;

  constructor(attempt: Attempt, context: Context, future: PlainFuture<T>) {
    this.#attempt = attempt;
    this.#context = context;
    this.#repeats = future.type === "child";
    this.future = future;
    this.#number = context.frame.waits.get(future.path) ?? 1;
  }

  get path(): string {
    const { path } = this.future;
    return this.#number === 1 ? path : childPath(path, `work.await ${this.#number}`);
  }

  skipInterruptions(): void {
    while (this.#repeats && knownOutcome(this.#attempt, this.#context, this.path)?.interrupted) this.#number++;
  }

  check(offer: wire.Offer): Promise<T> {
    return validate(this.future.schema, offer.value);
  }

  outcome(group?: Pick<wire.Wait, "group" | "settle">, withdrawn?: () => boolean): Promise<wire.Call> {
    const wait = { path: this.path, ...group };
    return awaitOutcome(this.#attempt, {
      wait,
      context: this.#context,
      check: (offer) => this.check(offer),
      withdrawn,
    });
  }

  /** The function has got this outcome. */
  end(outcome: wire.Call | undefined): void {
    if (!this.#repeats) return;
    const next = outcome?.interrupted ? this.#number + 1 : this.#number;
    const { waits } = this.#context.frame;
    if (next > (waits.get(this.future.path) ?? 1)) waits.set(this.future.path, next);
  }
}

/** @internal Waits for the next news of a path, and returns its outcome if it has one by then. */
export async function awaitNews(attempt: Attempt, waiting: Waiting): Promise<wire.Call | undefined> {
  const { context, wait } = waiting;
  if (!outcomeOf(attempt, context, wait.path)) {
    attempt.recordInterruptions(context.frame);
    await attempt.exchange.wait(waiting);
  }
  return outcomeOf(attempt, context, wait.path);
}

/** @internal */
export async function awaitOutcome(attempt: Attempt, waiting: Waiting): Promise<wire.Call> {
  for (;;) {
    const outcome = await awaitNews(attempt, waiting);
    if (outcome) return outcome;
  }
}

async function resolve<T>(attempt: Attempt, context: Context, future: PlainFuture<T>): Promise<T> {
  const wait = new Wait(attempt, context, future);
  const recorded = attempt.journal.outcome(wait.path);
  const ticket = openWait(attempt, context, wait.path, future.path, recorded);
  attempt.listeners.add([future], ticket, recorded !== undefined);
  await future.held;
  if (!recorded) await clearance(attempt, context, ticket);
  const outcome = await wait.outcome();
  try {
    const value = await deliver(attempt, context, ticket, outcome, future.schema);
    noteDelivery(context.frame, [future]);
    attempt.listeners.took(context.frame, future.path, ticket);
    return value;
  } finally {
    wait.end(outcome);
  }
}
