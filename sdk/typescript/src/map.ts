import type { Attempt } from "./attempt.js";
import { enter, stepError } from "./calls.js";
import { StepError, withCauses } from "./errors.js";
import { describe, errorTree } from "./failure.js";
import { childPath } from "./path.js";

/** @internal Runs `count` items in their order, and at most `limit` at once. It is called in the map's scope. */
export async function mapItems<Result>(
  attempt: Attempt,
  count: number,
  limit: number,
  runItem: (index: number) => Promise<Result>,
): Promise<Result[]> {
  const { context } = attempt;
  const results = new Array<Result>(count);
  const errors = new Map<number, unknown>();
  let next = 0;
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
    throw stepError(attempt, path, { code: "interrupted", message: describe(context.signal.reason) });
  };
  const lane = async () => {
    while (next < count) {
      // Once the attempt is over, the next item is like any other call: it does not start.
      if (attempt.halted) await enter(attempt, context, () => Promise.resolve());
      const index = next++;
      try {
        results[index] = await start(index);
      } catch (error) {
        errors.set(index, error);
        if (retraces() && errorTree(error).some(isInterruption)) return;
      }
    }
  };
  while (next < count) {
    await Promise.all(Array.from({ length: Math.min(limit, count) }, lane));
    retracing = false;
  }
  if (errors.size === 0) return results;
  const [first, ...others] = [...errors].sort(([a], [b]) => a - b).map(([, error]) => error);
  throw first instanceof StepError
    ? withCauses(
        first,
        others.filter((error) => error instanceof StepError),
      )
    : first;
}
