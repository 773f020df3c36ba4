import type { Attempt } from "./attempt.js";
import { checkFrame, claim, deliver, enter, outcomeOf, record } from "./calls.js";
import { type Context, handled, Parked } from "./context.js";
import { StepError } from "./errors.js";
import type { Waiting } from "./exchange.js";
import { selectPath } from "./path.js";
import { type Schema, validate } from "./schema.js";
import type { Upload } from "./values.js";
import type * as wire from "./wire.js";

/** @internal */
export type WriteStart = (fields: object, upload?: Upload) => Promise<wire.Call>;

/**
 * A timer, signal wait or child. It starts when it is created, but the job waits for it only once it is
 * awaited, alone or through `run.select`, `run.all` or `run.allSettled`.
 */
export class Future<T> implements PromiseLike<T> {
  readonly #attempt: Attempt;
  /** @internal It is empty if the attempt had halted when the future was created. */
  readonly path: string = "";
  /** @internal */
  readonly schema: Schema<unknown, T> | undefined;

  /** @internal `start` gets `write` if the future is new, and passes it the record that starts the future. */
  constructor(
    attempt: Attempt,
    name: string,
    type: wire.CallType,
    start: (path: string, write?: WriteStart) => unknown,
    schema?: Schema<unknown, T>,
  ) {
    this.#attempt = attempt;
    this.schema = schema;
    const { context } = attempt;
    context.frame.callsMade++;
    attempt.active();
    try {
      attempt.proceed();
      checkFrame(context);
      const path = claim(attempt, context, name, type);
      const fresh = !attempt.journal.get(path) && !outcomeOf(attempt, context, path);
      start(path, fresh ? (fields, upload) => record(attempt, context, { path, ...fields }, upload) : undefined);
      this.path = path;
    } catch (error) {
      if (!(error instanceof Parked)) throw error;
    }
  }

  /** @internal */
  belongsTo(attempt: Attempt): boolean {
    return this.#attempt === attempt;
  }

  then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    return enter(this.#attempt, (context) => resolve(this.#attempt, context, this)).then(onFulfilled, onRejected);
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

async function awaitOutcome(attempt: Attempt, waiting: Waiting): Promise<wire.Call> {
  for (;;) {
    const outcome = await awaitNews(attempt, waiting);
    if (outcome) return outcome;
  }
}

function checkMembers(attempt: Attempt, futures: readonly Future<unknown>[]): void {
  if (!futures.every((future) => future instanceof Future && future.belongsTo(attempt))) {
    attempt.fail("invalid_step", "only the futures of this run can be awaited together: use Promise.all for steps");
  }
}

interface Group {
  wait: Pick<wire.Wait, "group" | "settle">;
  withdrawn: () => boolean;
}

async function resolve<T>(attempt: Attempt, context: Context, { path, schema }: Future<T>, group?: Group): Promise<T> {
  const check = (offer: wire.Offer) => validate(schema, offer.value);
  const outcome = await awaitOutcome(attempt, {
    wait: { path, ...group?.wait },
    context,
    check,
    withdrawn: group?.withdrawn,
  });
  return deliver(attempt, outcome, schema);
}

/** @internal Returns the index and value of the future that is ready first. */
export async function select(
  attempt: Attempt,
  context: Context,
  futures: Future<unknown>[],
): Promise<[number, unknown]> {
  if (futures.length === 0) attempt.fail("invalid_step", "run.select needs at least one future");
  checkMembers(attempt, futures);
  const members = futures.map((future) => future.path);
  const check = (offer: wire.Offer) => validate(futures[members.indexOf(offer.member)]?.schema, offer.value);
  const outcome = await awaitOutcome(attempt, {
    wait: { path: selectPath(context.scope, members), members },
    context,
    check,
  });
  await deliver(attempt, outcome);
  const index = members.indexOf(outcome.winner ?? "");
  const winner =
    futures[index] ?? attempt.fail("step_changed", `the winner of "${outcome.path}" is not one of its futures`);
  return [index, await resolve(attempt, context, winner)];
}

/** @internal Waits for futures as one group, so that the job is woken once and not for each child. */
export async function join(
  attempt: Attempt,
  context: Context,
  futures: readonly Future<unknown>[],
  wait: { group: number; settle: boolean },
): Promise<unknown[]> {
  checkMembers(attempt, futures);
  let over = false;
  const values = futures.map((future) => handled(resolve(attempt, context, future, { wait, withdrawn: () => over })));
  if (wait.settle) {
    const rejected = (reason: unknown) => {
      if (reason instanceof StepError) return { status: "rejected", reason };
      throw reason;
    };
    return Promise.all(values.map((pending) => pending.then((value) => ({ status: "fulfilled", value }), rejected)));
  }
  try {
    return await Promise.all(values);
  } catch (first) {
    over = true;
    if (!(first instanceof StepError)) throw first;
    // With all the failures as causes, one `holdfast job continue` resumes them all.
    const others = futures.flatMap(({ path }) => {
      const error = attempt.journal.outcome(path)?.error;
      return error && path !== first.path ? [new StepError(path, error.code, error.message)] : [];
    });
    if (others.length > 0) first.cause = new AggregateError(others, `${others.length} more failed`);
    throw first;
  }
}
