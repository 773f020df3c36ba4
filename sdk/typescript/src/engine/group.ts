// Waits for several futures as one call. Spec 9.10.
import { groupPath } from "../jobs/path.js";
import { codes } from "../values/codes.js";
import { StepError, withCauses } from "../values/errors.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import { clearance, deliver, knownOutcome, openWait, stepError, valueOf } from "./calls.js";
import type { Context } from "./context.js";
import { awaitOutcome, PlainFuture, Wait } from "./future.js";
import { noteDelivery } from "./undelivered.js";

type Futures = readonly PlainFuture<unknown>[];

/** Returns the path of a group, and its wait for each member. */
function groupOf(attempt: Attempt, context: Context, kind: "select" | "all" | "settle", futures: Futures) {
  if (!futures.every((future) => future instanceof PlainFuture && future.belongsTo(attempt))) {
    attempt.fail(codes.invalidStep, "only the futures of this run can be awaited together: use Promise.all for steps");
  }
  const waits = futures.map((future) => new Wait(attempt, context, future));
  const members = waits.map((wait) => wait.path);
  return { waits, members, path: groupPath(kind, futures[0]?.movedTo ?? context.scope, members) };
}

/** Resolves when all the futures have started. */
async function started(futures: Futures): Promise<void> {
  for (const { held } of futures) if (held) await held;
}

/** @internal Returns the index and value of the future that is ready first. */
export async function select(attempt: Attempt, context: Context, futures: Futures): Promise<[number, unknown]> {
  const last = futures.at(-1) ?? attempt.fail(codes.invalidStep, "run.select needs at least one future");
  const { waits, members, path } = groupOf(attempt, context, "select", futures);
  const { order } = context.frame;
  const recorded = attempt.journal.outcome(path);
  const ticket = openWait(attempt, context, path, last.path, recorded);
  attempt.listeners.add(futures, ticket, recorded !== undefined);
  await started(futures);
  if (!recorded) await clearance(attempt, context, ticket);
  const check = (offer: wire.Offer) => waits[members.indexOf(offer.member)]?.check(offer);
  const outcome = await awaitOutcome(attempt, { wait: { path, members }, context, check });
  if (outcome.error) return deliver(attempt, context, ticket, outcome);

  const index = members.indexOf(outcome.winner ?? "");
  const winner = waits[index] ?? attempt.fail(codes.stepChanged, `the winner of "${path}" is not one of its futures`);
  const won = { ...(await winner.outcome()), sequence: outcome.sequence };
  try {
    const value = await deliver(attempt, context, ticket, won, winner.future.schema);
    noteDelivery(context.frame, [winner.future]);
    attempt.listeners.took(context.frame, winner.path, ticket);
    return [index, value];
  } finally {
    winner.end(won);
    // A handler in another language awaits the winner in a call of its own, unless that is a timer.
    if (winner.future.type === "timer") order.repeat("received", winner.path);
    else attempt.replay.received(context, { ...ticket, path: winner.path }, won, performance.now());
    attempt.delivery.schedule();
  }
}

/** @internal Waits for futures as one group, so that the job is woken once and not for each child. */
export async function join(
  attempt: Attempt,
  context: Context,
  futures: Futures,
  group: { group: number; settle: boolean },
): Promise<unknown[]> {
  const { waits, path } = groupOf(attempt, context, group.settle ? "settle" : "all", futures);
  const last = futures.at(-1);
  if (!last) return [];
  if (group.settle && !ownsInterruptions(context, path)) for (const wait of waits) wait.skipInterruptions();
  const outcomes = () => waits.flatMap((wait) => knownOutcome(attempt, context, wait.path) ?? []);
  const known = outcomes();
  const decided = known.length === waits.length || (!group.settle && known.some((call) => call.error));
  const recorded = decided ? (known.find((call) => call.interrupted) ?? known[0]) : undefined;
  const ticket = openWait(attempt, context, path, last.path, recorded);
  await started(futures);
  if (!decided) {
    await clearance(attempt, context, ticket);
    await complete(attempt, waits, group);
  }

  const calls = outcomes();
  const sorted = calls.toSorted((a, b) => a.sequence - b.sequence);
  const [failure, ...others] = group.settle ? [] : sorted.filter((call) => call.error);
  const large = failure ? [] : calls.map((call) => attempt.transfers.load(call));
  const loading = large.some(Boolean) ? Promise.all(large.flatMap((value) => value ?? [])) : undefined;
  const outcome = failure ?? { path, done: true, sequence: sorted.at(-1)?.sequence ?? 0 };
  await attempt.delivery.turn(context, ticket, outcome, loading);
  attempt.active();
  if (!failure || failure.interrupted) for (const wait of waits) wait.end(knownOutcome(attempt, context, wait.path));
  if (failure) throw errorOf(attempt, failure, others);

  noteDelivery(context.frame, futures);
  const values = calls.map((call, i) => valueOf(attempt, call, large[i], futures[i]?.schema));
  return Promise.all(group.settle ? values.map(settled) : values);
}

/** Reports whether it was this call of `allSettled` that gave up its children, and not an earlier wait. */
function ownsInterruptions({ frame, signal, cleanup }: Context, path: string): boolean {
  const { gave_up } = frame.order.eventsOf(path);
  return gave_up ? gave_up.deadline === true || !cleanup : signal.aborted;
}

/** Resolves when all members have an outcome or, unless the group settles, one has failed. */
async function complete(attempt: Attempt, waits: Wait[], group: { group: number; settle: boolean }): Promise<void> {
  let over = false;
  await new Promise<void>((resolve, reject) => {
    let pending = waits.length;
    const ended = ({ error }: wire.Call) => {
      if (--pending === 0 || (error && !group.settle)) resolve();
    };
    for (const wait of waits) wait.outcome(group, () => over).then(ended, reject);
  });
  over = true;
  attempt.changed();
}

function errorOf(attempt: Attempt, { path, error }: wire.Call, others: wire.Call[] = []): StepError {
  const first = stepError(attempt, path, error);
  const causes = others.filter((call) => call.sequence < Number.MAX_SAFE_INTEGER).map((call) => errorOf(attempt, call));
  return withCauses(first, causes);
}

async function settled(value: Promise<unknown>): Promise<PromiseSettledResult<unknown>> {
  try {
    return { status: "fulfilled", value: await value };
  } catch (reason) {
    if (reason instanceof StepError) return { status: "rejected", reason };
    throw reason;
  }
}
