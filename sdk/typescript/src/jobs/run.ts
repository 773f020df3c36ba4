// What a handler can call. Each engine implements it.
import type { Database } from "../sql/database.js";
import type { Stored } from "../values/json.js";
import type { Schema } from "../values/schema.js";
import type { JobDefinition } from "./definition.js";
import type { CallOptions, SpawnOptions } from "./options.js";
import type { AskOptions } from "./prompt.js";
import type { Step, StepOptions } from "./steps.js";
import type { Stream } from "./streams.js";

export type Futures = readonly Future<unknown>[];
export type Asking = AskOptions & { schema?: Schema | BooleanConstructor };

/**
 * A timer, signal wait or child. It starts when it is created, but the job waits for it only once it is
 * awaited, alone or through `run.select`, `run.all` or `run.allSettled`.
 */
export abstract class Future<T> implements PromiseLike<T> {
  /** Keeps a promise from passing for a future. */
  declare private readonly brand: never;

  abstract then<A = T, B = never>(
    onFulfilled?: ((value: T) => A | PromiseLike<A>) | null,
    onRejected?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B>;
}

/**
 * One attempt at a job, as passed to its handler.
 *
 * The handler is replayed from the top after an error, a wait or a crash, and calls that were recorded
 * return their outcomes again. A call is identified by its name, which is used once in its scope.
 *
 * When the job is suspended, or the attempt ends in another way, the pending calls of a strict job throw an
 * error with the name `AttemptEnded`, and so do all later ones. Those of other jobs and of workflows never settle.
 */
export interface Run<NextInput = unknown> {
  /** The ID of the job. */
  readonly id: string;
  readonly kind: string;
  /** How often the job has been dispatched, from 1. Resuming after a suspension counts too. */
  readonly attempt: number;
  readonly labels: Readonly<Record<string, string>>;
  /** Grows with every lease of the job, so that other stores can reject a superseded worker. */
  readonly fencingToken: number;
  /** The `version` of the handler that started the job, or 0. Branch on it to add and remove steps. */
  readonly handlerVersion: number;

  /** Is aborted by a lost lease and the drain timeout, and outside of `cleanup` by a cancellation. */
  readonly signal: AbortSignal;

  /**
   * The handler is repeating code that an earlier run has passed: that run recorded a call which this one has yet to
   * reach, and this one has neither started anything new nor received a cancellation. It is false inside a step.
   *
   * Use it to skip a metric, and never to choose a call. It is also true where a deploy has removed a recorded call,
   * so log with `quietInReplay`, which notices that.
   */
  readonly replaying: boolean;

  /** Is defined once the job has been canceled. It may be empty. */
  readonly cancelReason: string | undefined;

  /**
   * Runs a function as a durable step, and returns its result as it was stored. If the function throws, it
   * is retried, and after the last attempt the step throws a StepError. A step runs at least once, so pass
   * its idempotency key to other services. With a `schema`, a result that does not match is a failed run.
   */
  step<T>(name: string, fn: (step: Step) => unknown, options: StepOptions & { schema: Schema<unknown, T> }): Promise<T>;
  step<T>(name: string, fn: (step: Step) => T | PromiseLike<T>, options?: StepOptions): Promise<Stored<T>>;

  /**
   * Like `step`, but what the function writes through `tx` is committed exactly once: its result is stored in the
   * same PostgreSQL transaction. The function must not end that, or contain steps, waits or children. It runs
   * again at once after a serialization failure or a deadlock, and its result can have 1,016 KiB.
   */
  sqlStep<Tx, T>(
    name: string,
    db: Database<Tx>,
    fn: (tx: Tx, step: Step) => unknown,
    options: StepOptions & { schema: Schema<unknown, T> },
  ): Promise<T>;
  sqlStep<Tx, T>(
    name: string,
    db: Database<Tx>,
    fn: (tx: Tx, step: Step) => T | PromiseLike<T>,
    options?: StepOptions,
  ): Promise<Stored<T>>;

  /**
   * Adds to what this run of the innermost step has used. For each unit, the sum of the reports replaces the
   * step's estimate. It is charged when the run ends, even if that fails. A fraction is rounded up with a warning, and
   * null or undefined is not reported. After counting the valid units, it throws a `PermanentError` for any other,
   * because a retry would repeat a call that has been paid for. It also throws one outside of a step.
   *
   * Pass the argument of the step's function as `step`. Otherwise it finds the step through the async context, which a
   * queue or limiter may drop.
   */
  reportUsage(usage: Readonly<Record<string, number | null | undefined>>, step?: Step): void;

  /** Waits for a duration. The job is suspended meanwhile, unless the duration is short. */
  sleep(name: string, ms: number): Promise<void>;

  /**
   * Waits for the next signal of a name, and skips those that do not match the schema. With a timeout, it
   * returns undefined if none arrives in time.
   */
  waitFor<T = unknown>(name: string, options?: { schema?: Schema<unknown, T>; timeoutMs?: undefined }): Promise<T>;
  waitFor<T = unknown>(
    name: string,
    options: { schema?: Schema<unknown, T>; timeoutMs?: number },
  ): Promise<T | undefined>;

  /** Starts a timer. A negative duration has already passed. */
  timer(name: string, ms: number): Future<null>;

  /** Starts a wait for the next signal of a name. It consumes no signal until it is awaited, or wins a select. */
  onSignal<T = unknown>(name: string, options?: { schema?: Schema<unknown, T> }): Future<T>;

  /** Starts a child job. Unless it is detached, it is canceled when this job is canceled or finishes. */
  spawn<Input, Result>(
    name: string,
    job: JobDefinition<Input, Result>,
    input: NoInfer<Input>,
    options?: SpawnOptions,
  ): Future<Result>;
  spawn<Result = unknown>(name: string, kind: string, input?: unknown, options?: SpawnOptions): Future<Result>;

  /**
   * Waits for the first of several futures, and returns its key and value, or throws its StepError. The
   * others stay pending: unlike with Promise.race, a signal wait that loses takes no later signal.
   */
  select<F extends Record<string, Future<unknown>>>(
    futures: F,
  ): Promise<{ [K in keyof F]: { key: K; value: Awaited<F[K]> } }[keyof F]>;

  /** Like Promise.all, but a job that waits for many children is woken once and not for each of them. */
  all<const F extends Futures>(futures: F): Promise<{ -readonly [K in keyof F]: Awaited<F[K]> }>;

  /** Like `all`, but as in Promise.allSettled, a failure does not end the wait. */
  allSettled<const F extends Futures>(
    futures: F,
  ): Promise<{ -readonly [K in keyof F]: PromiseSettledResult<Awaited<F[K]>> }>;

  /**
   * Asks a person or another system, and waits for the answer. The question is listed in the console's inbox and by
   * `Holdfast.questions`. With `schema: Boolean`, the inbox offers Approve and Reject. After an answer that does not
   * match the schema, the question is asked again with a new number.
   */
  ask(name: string, options: AskOptions & { schema: BooleanConstructor }): Promise<boolean>;
  ask<T = unknown>(name: string, options: AskOptions & { schema?: Schema<unknown, T> }): Promise<T>;
  /** The short form of a question that has only the option `send`. */
  ask<T = unknown>(
    name: string,
    send: (question: Step & { readonly number: number }) => unknown,
    options: { withinMs: number; schema?: Schema<unknown, T> },
  ): Promise<T>;

  /**
   * Ends the handler, and starts the job over with this input and an empty journal. The job keeps its ID, options,
   * keys, budget, streams and unread signals, and callers keep waiting for its result. Return or await the promise,
   * which settles only like a call of a suspended job. In a canceled job, it throws the reason of `run.signal`.
   *
   * The job fails with `invalid_step` if the call is inside a step or an item of a map, or if another call or an
   * attached child is open. Annotate the run as `Run<Input>` to have `input` checked.
   */
  continueAsNew(input: NextInput): Promise<never>;

  /**
   * Reports whether the journal has 1,000 finished calls, or 2 MiB of their values. It is a step with this name, so
   * that a replay gets the same answer.
   */
  shouldContinueAsNew(name: string): Promise<boolean>;

  /** Runs a function whose names are independent of those outside, as for the body of a loop. */
  scope<T>(name: string, fn: () => T | PromiseLike<T>): Promise<T>;

  /**
   * Runs a function for each item, at most `limit` at once, and returns the results in the order of the items.
   * Item `i` has the scope `name/i`. Every item runs even if another has failed, unless the job is canceled, and
   * then the first item's error is thrown: a `StepError` only if no item has another error, and a permanent error
   * only if none has one that is retried. Unlike a limiter's, the order of its calls is the same in every replay.
   * In a workflow, an item's error that is retried ends the attempt at once, and only the item can catch it.
   */
  map<Item, Result>(
    name: string,
    items: Iterable<Item>,
    fn: (item: Item, index: number) => Result | PromiseLike<Result>,
    options: { limit: number },
  ): Promise<Result[]>;

  /** Runs a function whose calls a cancellation does not interrupt. They share the names of the scope around it. */
  cleanup<T>(fn: () => T | PromiseLike<T>): Promise<T>;

  /**
   * Lets a deploy change a handler while jobs are in flight. It returns `latest` if the job has not been
   * past this point before, and 0 if it has or may have been. Every replay gets the same number.
   *
   * @deprecated It returns 0 to new jobs after concurrent calls. Declare a `version`, and read `handlerVersion`.
   */
  version(name: string, latest: number): Promise<number>;

  /**
   * Returns the output stream of a name, which clients read with `Holdfast.follow`. A replay writes nothing
   * twice, and the text of a step that runs again replaces that of its earlier runs.
   */
  stream(name: string): Stream;

  /** Stores the job's progress, for `Holdfast.get` to read. Each call is a replicated write, also in a replay. */
  progress(value: unknown): Promise<void>;
}

/** The run of a workflow. Its steps make no durable calls, and a call that is given up throws the reason for that. */
export interface WorkflowRun<NextInput = unknown> extends Run<NextInput> {
  /** Is aborted when the calls here are given up. For I/O, use the signal of the step, which a shutdown aborts too. */
  readonly signal: AbortSignal;

  /** Returns the cluster's time of the latest event that woke the workflow. Every replay gets the same times. */
  now(): Date;

  /**
   * Runs a function, and gives up the calls that it has left open when it ends, such as the other steps of a failed
   * `Promise.all`. Aborting `signal` gives them up at once, and makes this throw the reason. Either way, it first
   * waits for any `cleanup` inside it. Only the workflow's own code may abort the signal.
   */
  abortable<T>(fn: () => T | PromiseLike<T>, options?: CallOptions): Promise<T>;

  /** Like `abortable`, with a durable timeout whose error has the name `TimeoutError`. It is free unless it fires. */
  timeout<T>(name: string, ms: number, fn: () => T | PromiseLike<T>): Promise<T>;

  /** A workflow's question needs a schema, or the answer "no" would pass for an approval. */
  ask(name: string, options: AskOptions & { schema: BooleanConstructor }): Promise<boolean>;
  ask<T>(name: string, options: AskOptions & { schema: Schema<unknown, T> }): Promise<T>;
  ask<T>(name: string, send: AskOptions["send"], options: { withinMs: number; schema: Schema<unknown, T> }): Promise<T>;
}
