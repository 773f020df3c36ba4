// What steps, waits and version markers have in common.
import { suspectRenaming, withRecordedDefaults } from "../jobs/defaults.js";
import { childPath, nameFault, scopesOf } from "../jobs/path.js";
import { own } from "../jobs/rejections.js";
import { Parked } from "../runtime/aborts.js";
import type { Upload } from "../transport/large.js";
import { codes } from "../values/codes.js";
import { StepError } from "../values/errors.js";
import { describe } from "../values/failure.js";
import { copyOf } from "../values/json.js";
import { type Schema, validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import type { Context } from "./context.js";
import type { Order, Ticket } from "./order.js";
import { timedOut } from "./replay.js";

/** Where a named call belongs. */
export interface Site {
  readonly context: Context;
  readonly order: Order;
  readonly name: string;
  readonly path: string;
  /** It stands for a recorded call with another path, because one of the two has lost its scope. */
  readonly moved: boolean;
}

export function locate(attempt: Attempt, name: string): Site {
  const { context } = attempt;
  attempt.unwinding.noteCall();
  // Unlike after a suspension, no replay will make the call.
  if (attempt.unwinding.isCause && attempt.continuation.requested)
    attempt.warn(`"${name}" did not run, because the job has continued as new: make the call before that`);
  // `claim` rejects an invalid name.
  const path = typeof name === "string" ? childPath(context.scope, name) : "";
  const match = attempt.replay.match(context, path);
  if (!match) return { context, order: context.frame.order, name, path, moved: false };
  return {
    context: context.foreign || context.leaked ? { ...context, frame: match.frame } : context,
    order: match.frame.order,
    name,
    path: match.path,
    moved: match.path !== path,
  };
}

/** Makes a call that has no name, such as a wait for futures. */
export function enter<T>(attempt: Attempt, context: Context, body: () => Promise<T>, path = ""): Promise<T> {
  attempt.concurrent ||= context.frame.calls > 0;
  context.frame.callsMade++;
  attempt.active(path);
  return attempt.call(context, () => {
    checkFrame(attempt, context);
    return body();
  });
}

/** Calls a step, question or version marker. `body` runs when the replay lets it. */
export function enterNamed<T>(
  attempt: Attempt,
  name: string,
  type: wire.CallType,
  body: (context: Context, ticket: Ticket) => Promise<T>,
): Promise<T> {
  const site = locate(attempt, name);
  const { context, order, path } = site;
  attempt.warnings.ifDropped(context.frame, path, "did not run");
  const call = async () => {
    claim(attempt, site, type);
    const ticket = open(attempt, order, path, path, attempt.journal.outcome(path));
    try {
      const held = attempt.replay.admit(context, order, path, ticket);
      if (held) await held;
      return await body(context, ticket);
    } finally {
      order.close(ticket);
    }
  };
  return enter(attempt, context, call, path);
}

/** Begins a call or a wait. `origin` is the path of its `called`, and `outcome` is the recorded one, if any. */
export function open(attempt: Attempt, order: Order, path: string, origin: string, outcome?: wire.Call): Ticket {
  const { journal, reactions, rules } = attempt;
  // The entries of 0.3.0 and earlier have no events.
  const live = !order.behind && (rules.strict || journal.unreached.size === 0);
  const reaction = reactions.current;
  reaction.hasCalled = true;
  return order.open({ path, reaction, openedAt: performance.now(), live }, origin, outcome);
}

/** Like `open`, for a wait. It has no `called` of its own to show how far the replay is. */
export function openWait(attempt: Attempt, { frame }: Context, path: string, origin: string, outcome?: wire.Call) {
  const ticket = open(attempt, frame.order, path, origin, outcome);
  if (ticket.ended && !ticket.known) attempt.restarts.reaches(ticket.ended.position);
  return ticket;
}

export function checkFrame(attempt: Attempt, { frame }: Context): void {
  if ((frame.transactional || frame.meter?.needs?.once) && !frame.returned) {
    const type = frame.transactional ? "SQL" : "at-most-once";
    attempt.fail(codes.invalidStep, `the ${type} step "${frame.path}" has a step, wait or child in it: move that out`);
  }
  if (!frame.returned) return;
  // Branches that outlive the handler are common after Promise.all has rejected, and simply stop.
  if (!frame.parent) throw new Parked();
  const problem = `a call was made inside step "${frame.path}" after its function had returned`;
  const advice = "await it there or, if it is in a callback of a socket that the step opened, use AsyncResource.bind";
  throw own(new Error(`${problem}: ${advice}`));
}

export function checkName(attempt: Attempt, scope: string, name: string): void {
  const fault = nameFault(scope, name);
  if (fault) attempt.fail(codes.invalidStep, `the name ${JSON.stringify(name)} ${fault}`);
}

/** Uses a name, and checks it against the journal. */
export function claim(attempt: Attempt, site: Site, type: wire.CallType): void {
  const { order, name, path } = site;
  const { frame, scope } = site.context;
  checkName(attempt, scope, name);
  const use = (used: string, as: wire.CallType | "scope") => {
    const first = frame.names.get(used);
    const twice = `the name "${used}" is used twice`;
    if (first && first !== as)
      attempt.fail(codes.invalidStep, `${twice}, for a ${first} and for a ${as}: rename one of them`);
    if (first && as !== "scope") attempt.fail(codes.invalidStep, `${twice}: add an ID to it, or use run.scope`);
    frame.names.set(used, as);
  };
  use(path, type);
  frame.namedCalls++;
  for (const outer of scopesOf(path)) {
    if (outer.length <= frame.path.length) break;
    use(outer, "scope");
  }
  const { journal, streams } = attempt;
  journal.unreached.delete(path);
  // A step that has no outcome may contain recorded calls. The replay then continues inside it.
  const resumes = type === "step" && journal.enclosing.has(path);
  if (resumes || journal.get(path)) streams.replayed();
  // A new version marker is no progress: a deploy adds it to code that has already run.
  const starts = type === "step" ? !resumes && !journal.outcome(path) : type !== "version" && !journal.get(path);
  // A call that is held may be on a wrong path, and so may the text before it.
  if (starts && !order.holder) streams.advance();
  const recorded = journal.get(path)?.type ?? type;
  if (recorded !== type) {
    attempt.fail(
      codes.stepChanged,
      `"${path}" is recorded as another kind of call (${recorded}): give the ${type} a new name`,
    );
  }
}

export function record(attempt: Attempt, { frame }: Context, fields: object, upload?: Upload): Promise<wire.Call> {
  attempt.recordInterruptions(frame);
  return attempt.exchange.record(fields, upload);
}

/** Resolves when the node may be asked to end a wait. A replay that is behind might take a signal on a wrong path. */
export function clearance(attempt: Attempt, context: Context, ticket: Ticket): Promise<void> | undefined {
  if (!ticket.order.behind && !attempt.cancellation.pending) return undefined;
  return attempt.delivery.hold(context, ticket.order, ticket.path, ticket);
}

/** Returns the outcome that a path has for a function, without giving the call up. */
export function knownOutcome(attempt: Attempt, { frame }: Context, path: string): wire.Call | undefined {
  return frame.givenUp.get(path) ?? attempt.journal.outcome(path);
}

/**
 * Returns the outcome of a path, or undefined if the call has to continue. If the context's signal is
 * aborted, it gives the call up. That is recorded only when the caller carries on, so that a step which
 * fails for it can be retried.
 */
export function outcomeOf(attempt: Attempt, context: Context, path: string): wire.Call | undefined {
  const { frame, signal } = context;
  const known = knownOutcome(attempt, context, path);
  if (known || !signal.aborted) return known;
  attempt.proceed();
  const message = describe(signal.reason);
  const error = { code: codes.interrupted, message };
  const call = { path, sequence: Number.MAX_SAFE_INTEGER, done: true, error, interrupted: true };
  frame.givenUp.set(path, call);
  frame.unsent.push({ path, interrupted: { message, deadline: timedOut(signal) } });
  attempt.toldOfCancel ||= attempt.cancellation.reason !== undefined;
  return call;
}

/** Returns the value of an outcome, or throws its error, when its turn has come. */
export async function deliver<T>(
  attempt: Attempt,
  context: Context,
  ticket: Ticket,
  call: wire.Call,
  schema?: Schema<unknown, T>,
): Promise<T> {
  const large = attempt.transfers.load(call);
  await attempt.delivery.turn(context, ticket, call, large);
  attempt.active();
  return valueOf(attempt, call, large, schema);
}

/** Returns the value of an outcome that has had its turn, or throws its error. */
export async function valueOf<T>(
  attempt: Attempt,
  call: wire.Call,
  large: Promise<unknown> | undefined,
  schema?: Schema<unknown, T>,
): Promise<T> {
  if (call.error) throw stepError(attempt, call.path, call.error);
  if (large) attempt.transfers.delivered(call);
  // The handler may change the value, and a step that is retried gets those of its inner calls again.
  const stored = large ? await large : call.value;
  if (!schema) return await validate(schema, large ? stored : copyOf(stored));
  let decoded: T;
  try {
    decoded = await validate(schema, copyOf(stored));
  } catch (error) {
    return attempt.fail(
      codes.stepChanged,
      `the recorded value of "${call.path}" does not match its schema: ${describe(error)}`,
    );
  }
  if (attempt.checking) await suspectRenaming(attempt, `the recorded value of "${call.path}"`, schema, stored, decoded);
  const restored = withRecordedDefaults(attempt, call.path, schema, stored, decoded);
  return (await attempt.warnings.unlessUnreadable(`the value of "${call.path}"`, restored, decoded)) as T;
}

export function stepError(attempt: Attempt, path: string, error: wire.JobError | undefined): StepError {
  return own(new StepError(path, error?.code ?? "", error?.message ?? ""), attempt.warnings.unhandled);
}
