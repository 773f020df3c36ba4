// Futures, and the ways to wait for several calls.
import { AsyncResource } from "node:async_hooks";
import { Future } from "../jobs/run.js";
import { codes } from "../values/codes.js";
import { StepError } from "../values/errors.js";
import type { Call } from "./calls.js";
import { endsJob, inputsOf, standingFor } from "./causes.js";
import { type Item, Slots } from "./items.js";
import { linkTo, noteAwaited } from "./races.js";
import { identityOf, valueOf } from "./values.js";
import { positions, type Workflow } from "./workflow.js";

type Combinator = (members: unknown[]) => Promise<unknown>;

const itemError = "an item of run.map retries the job, unless it catches this error or throws a PermanentError";

/** It has the methods of a promise, because `sleep` and `waitFor` return one too. */
export class WorkflowFuture<T = unknown> extends Future<T> implements Promise<T> {
  readonly [Symbol.toStringTag] = "Future";
  readonly workflow: Workflow;
  readonly call: Call;
  /** A sleep has the value undefined, and so has a `waitFor` whose timeout has given it up. */
  isSleep = false;
  timedOut = false;
  #value: Promise<unknown> | undefined;

  constructor(workflow: Workflow, call: Call) {
    super();
    this.workflow = workflow;
    this.call = call;
  }

  /** `signal` ends this wait, but not the call. */
  async wait(signal?: AbortSignal): Promise<T> {
    noteAwaited(this.call);
    try {
      if (!this.call.outcome) await this.workflow.wait([this.call], 1, false, signal);
    } catch (error) {
      if (this.timedOut) return undefined as T;
      throw error;
    }
    if (this.isSleep) return undefined as T;
    this.#value ??= valueOf(this.workflow, this.call);
    return (await this.#value) as T;
  }

  then: Promise<T>["then"] = (onFulfilled, onRejected) => linkTo(this.call, this.wait().then(onFulfilled, onRejected));
  catch: Promise<T>["catch"] = (onRejected) => this.wait().catch(onRejected);
  finally: Promise<T>["finally"] = (onFinally) => this.wait().finally(onFinally);

  toJSON(): never {
    throw new TypeError(`the future "${this.call.path}" cannot be stored as JSON: await it`);
  }
}

/** Runs `Promise.race`, `any` or `all`. A race then stops waiting for its futures, which would take later signals. */
export function combine(workflow: Workflow, name: string, members: unknown[], native: Combinator): Promise<unknown> {
  const endsWaits = name !== "all" && members.some((member) => member instanceof WorkflowFuture);
  const decided = endsWaits ? new AbortController() : undefined;
  const promises = members.map((member) => {
    if (!(member instanceof WorkflowFuture)) return Promise.resolve(member);
    return linkTo(member.call, decided ? member.wait(decided.signal) : Promise.resolve(member));
  });
  const { turn, position } = workflow;
  workflow.races.watch(name, promises, () => {
    for (const call of workflow.open.values()) {
      const isInside = call.madeTurn >= turn && call.item === position.item && call.path.startsWith(position.scope);
      if (call.type === "signal" && isInside) call.lost ??= "perhaps";
    }
  });
  return decided ? native(promises).finally(() => decided.abort(null)) : native(promises);
}

function membersOf(workflow: Workflow, futures: readonly unknown[]): WorkflowFuture[] {
  const isOwn = (future: unknown) => future instanceof WorkflowFuture && future.workflow === workflow;
  const message = "only the futures of this run can be awaited together: use Promise.all for steps";
  if (!futures.every(isOwn)) workflow.fail(codes.invalidStep, message);
  for (const { call } of futures as WorkflowFuture[]) noteAwaited(call);
  return [...futures] as WorkflowFuture[];
}

function delivered(members: WorkflowFuture[]): WorkflowFuture[] {
  return members.filter(({ call }) => call.outcome).sort((a, b) => (a.call.turn ?? 0) - (b.call.turn ?? 0));
}

export async function select(workflow: Workflow, futures: Record<string, unknown>): Promise<unknown> {
  const keys = Object.keys(futures);
  const members = membersOf(workflow, Object.values(futures));
  if (members.length === 0) workflow.fail(codes.invalidStep, "run.select needs at least one future");
  const calls = members.map(({ call }) => call);
  const index = calls.indexOf(delivered(members)[0]?.call ?? (await workflow.wait(calls)));
  return { key: keys[index], value: await members[index] };
}

/** Waits for all futures or, unless `settle` is set, for the first failure. */
export async function join(workflow: Workflow, futures: readonly unknown[], settle: boolean): Promise<unknown> {
  const members = membersOf(workflow, futures);
  const missing = [...new Set(members.map(({ call }) => call))].filter((call) => !call.outcome);
  const failed = () => delivered(members).filter(({ call }) => call.outcome?.error);
  if (missing.length > 0 && (settle || failed().length === 0)) await workflow.wait(missing, missing.length, settle);
  if (settle) return Promise.allSettled(members);
  const paths = failed().map(({ call }) => call.path);
  await failed()[0]?.catch((error: unknown) => {
    throw standingFor(error, paths);
  });
  return Promise.all(members);
}

/** Runs the items, each when it has a slot. It is called in the map's scope. */
export async function mapItems<Result>(
  workflow: Workflow,
  values: readonly unknown[],
  limit: number,
  fn: (index: number) => Promise<Result>,
): Promise<Result[]> {
  const { position } = workflow;
  const context = new AsyncResource("map");
  const { signal } = position.block;
  if (signal.aborted) return workflow.rejectCall(signal.reason);
  const items: Promise<void>[] = [];
  const results: Result[] = [];
  const errors: unknown[] = [];
  const runItem = async (item: Item) => {
    const { index } = item;
    try {
      results[index] = await fn(index);
    } catch (cause) {
      errors[index] = cause;
      // Later items would record a path that the corrected code does not take.
      const isRetried = !signal.aborted && !position.block.cleansUp && !endsJob(cause);
      if (isRetried) workflow.end("threw", new Error(itemError, { cause }));
    }
    item.finish();
  };
  const start = (item: Item) => {
    if (items.length === values.length || signal.aborted || workflow.done) return false;
    items.push(context.runInAsyncScope(() => positions.run({ ...position, item }, runItem, item)));
    return true;
  };
  const slots = new Slots(workflow, position, values.map(identityOf), limit, start);
  workflow.maps.add(slots);
  slots.fill();
  for (const item of items) await item; // each starts its successor before it settles
  workflow.maps.delete(slots);
  signal.throwIfAborted();
  if (errors.length === 0) return results;
  // A handler of StepError must not hide another error.
  const [first] = errors.toSorted((a, b) => Number(a instanceof StepError) - Number(b instanceof StepError));
  throw standingFor(first, errors.flatMap(inputsOf));
}
