import { AsyncLocalStorage } from "node:async_hooks";
import { childPath } from "../jobs/path.js";
import { handled } from "../runtime/aborts.js";
import { codes } from "../values/codes.js";
import { PermanentError, StepError, withCauses } from "../values/errors.js";
import { describe, errorTree, mapMarks } from "../values/failure.js";
import type { Attempt } from "./attempt.js";
import { enter, stepError } from "./calls.js";
import { contexts } from "./context.js";
import { MapSlots } from "./map-slots.js";
import { AttemptEnded } from "./unwinding.js";

/** @internal Runs `count` items in their order, and at most `limit` at once. It is called in the map's scope. */
export async function mapItems<Result>(
  attempt: Attempt,
  count: number,
  limit: number,
  runItem: (index: number) => Promise<Result>,
): Promise<Result[]> {
  const { context, delivery } = attempt;
  const { order } = context.frame;
  const results = new Array<Result>(count);
  const errors = new Map<number, unknown>();
  const lanes: Promise<void>[] = [];
  // An item that was in flight in an earlier attempt may have recorded nothing. Each lane had at most one, so
  // in spite of a cancellation, each runs items until one is interrupted.
  let retracing = attempt.job.attempt > 1;
  const retraces = () => retracing && context.signal.aborted && attempt.cancellation.reason !== undefined;
  const isInterruption = (error: unknown) => error instanceof StepError && attempt.journal.isInterruption(error);

  const start = (index: number) => {
    const path = childPath(context.scope, String(index));
    // An item with recorded calls runs in spite of a cancellation, because it may have to clean up.
    if (!context.signal.aborted || retraces() || attempt.journal.enclosing.has(path)) return runItem(index);
    attempt.toldOfCancel ||= attempt.cancellation.reason !== undefined;
    throw stepError(attempt, path, { code: codes.interrupted, message: describe(context.signal.reason) });
  };
  const lane = async () => {
    do {
      // Once the attempt is over, the next item is like any other call: it does not start.
      if (attempt.halted) await enter(attempt, context, () => Promise.resolve());
      const index = slots.started;
      const item = slots.acquire();
      delivery.noteReaction(item, order);
      try {
        results[index] = await contexts.run({ ...attempt.context, item }, start, index);
      } catch (error) {
        errors.set(index, error);
        if (retraces() && errorTree(error).some(isInterruption)) return;
      } finally {
        slots.release(item);
        delivery.schedule();
      }
    } while (slots.started < count && !slots.full);
  };
  const addLane = () => {
    if (slots.started < count) lanes.push(handled(lane()));
  };
  const slots = new MapSlots(context.scope, order, limit, context.item, () => {
    attempt.reactions.begin();
    inMap(addLane);
  });
  const inMap = AsyncLocalStorage.snapshot();
  delivery.maps.add(slots);
  try {
    while (slots.started < count) {
      for (let i = 0; i < Math.min(limit, count); i++) addLane();
      while (lanes.length > 0) await Promise.all(lanes.splice(0));
      retracing = false;
    }
  } finally {
    delivery.maps.delete(slots);
  }
  if (errors.size === 0) return results;
  const sorted = [...errors].sort(([i, a], [j, b]) => rankOf(a) - rankOf(b) || i - j);
  const [first, ...others] = sorted.map(([, error]) => error);
  if (!(first instanceof StepError)) throw first;
  // It precedes the marks of inner maps, because the list may be cut.
  mapMarks.set(first, [childPath(context.scope, "work.map"), ...(mapMarks.get(first) ?? [])]);
  throw withCauses(
    first,
    others.filter((error) => error instanceof StepError),
  );
}

/** Orders the errors of items, so that a handler which handles a final one misses none that it has to rethrow. */
function rankOf(error: unknown): number {
  if (error instanceof AttemptEnded) return 0;
  if (error instanceof StepError) return 3;
  return errorTree(error).some((each) => each instanceof StepError || each instanceof PermanentError) ? 2 : 1;
}
