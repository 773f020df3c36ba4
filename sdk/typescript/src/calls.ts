// What steps, waits and version markers have in common.
import type { Attempt } from "./attempt.js";
import { type Context, Parked } from "./context.js";
import { StepError } from "./errors.js";
import { describe } from "./failure.js";
import { parse } from "./json.js";
import { childPath, nameFault, scopesOf } from "./path.js";
import { type Schema, validate } from "./schema.js";
import type { Upload } from "./values.js";
import type * as wire from "./wire.js";

/** Makes a call from the handler's current context. */
export function enter<T>(attempt: Attempt, body: (context: Context) => Promise<T>): Promise<T> {
  const { context } = attempt;
  attempt.concurrent ||= context.frame.calls > 0;
  context.frame.callsMade++;
  attempt.active();
  return attempt.call(context, () => {
    checkFrame(context);
    return body(context);
  });
}

export function checkFrame({ frame }: Context): void {
  if (!frame.returned) return;
  // Branches that outlive the handler are common after Promise.all has rejected, and simply stop.
  if (!frame.parent) throw new Parked();
  throw new Error(`a call was made inside step "${frame.path}" after its function had returned: await it there`);
}

export function pathOf(attempt: Attempt, scope: string, name: string): string {
  const fault = nameFault(scope, name);
  if (fault) attempt.fail("invalid_step", `the name ${JSON.stringify(name)} ${fault}`);
  return childPath(scope, name);
}

/** Uses a name, checks it against the journal, and returns its path. */
export function claim(attempt: Attempt, { frame, scope }: Context, name: string, type: wire.CallType): string {
  const path = pathOf(attempt, scope, name);
  const taken = (used: string) =>
    attempt.fail("invalid_step", `the name "${used}" is used twice: add an ID to it, or use run.scope`);
  if (frame.names.has(path)) taken(path);
  frame.names.set(path, "call");
  for (const outer of scopesOf(path)) {
    if (outer.length <= frame.path.length) break;
    if (frame.names.get(outer) === "call") taken(outer);
    frame.names.set(outer, "scope");
  }
  const { journal, streams } = attempt;
  journal.unreached.delete(path);
  // A step that has no outcome may contain recorded calls. The replay then continues inside it.
  const resumes = type === "step" && journal.enclosing.has(path);
  if (resumes || journal.get(path)) streams.replayed();
  // A new version marker is no progress: a deploy adds it to code that has already run.
  const starts = type === "step" ? !resumes && !journal.outcome(path) : type !== "version" && !journal.get(path);
  if (starts) streams.advance();
  const recorded = journal.get(path)?.type ?? type;
  if (recorded !== type) {
    attempt.fail(
      "step_changed",
      `"${path}" is recorded as another kind of call (${recorded}): give the ${type} a new name`,
    );
  }
  return path;
}

export function record(attempt: Attempt, { frame }: Context, fields: object, upload?: Upload): Promise<wire.Call> {
  attempt.recordInterruptions(frame);
  return attempt.exchange.record(fields, upload);
}

/**
 * Returns the outcome of a path, or undefined if the call has to continue. If the context's signal is
 * aborted, it gives the call up. That is recorded only when the caller carries on, so that a step which
 * fails for it can be retried.
 */
export function outcomeOf(attempt: Attempt, { frame, signal }: Context, path: string): wire.Call | undefined {
  const known = frame.givenUp.get(path) ?? attempt.journal.outcome(path);
  if (known || !signal.aborted) return known;
  attempt.proceed();
  const message = describe(signal.reason);
  const deadline = signal.reason instanceof DOMException && signal.reason.name === "TimeoutError";
  const call = { path, sequence: Number.MAX_SAFE_INTEGER, done: true, error: { code: "interrupted", message } };
  frame.givenUp.set(path, call);
  frame.unsent.push({ path, interrupted: { message, deadline } });
  attempt.toldOfCancel ||= attempt.cancelReason !== undefined;
  return call;
}

/** Returns the value of an outcome, or throws its error, when its turn has come. */
export async function deliver<T>(attempt: Attempt, call: wire.Call, schema?: Schema<unknown, T>): Promise<T> {
  const large = call.large_value && load(attempt, call, call.large_value);
  await attempt.delivery.turn(call, large);
  attempt.active();
  if (call.error) throw new StepError(call.path, call.error.code, call.error.message);
  const value = large ? await large : copyOf(call.value);
  try {
    return await validate(schema, value);
  } catch (error) {
    return attempt.fail(
      "step_changed",
      `the recorded value of "${call.path}" does not match its schema: ${describe(error)}`,
    );
  }
}

/** The handler may change the value, and a step that is retried gets those of its inner calls again. */
function copyOf(value: unknown): unknown {
  return typeof value === "object" ? structuredClone(value) : (value ?? null);
}

/** The journal does not retain a large value, so that a job with many needs memory only for those that it uses. */
async function load(attempt: Attempt, call: wire.Call, stored: wire.StoredValue): Promise<unknown> {
  const { recorded } = call;
  call.recorded = undefined;
  return recorded ? parse(recorded.text) : await attempt.transfers.download(`the value of "${call.path}"`, stored);
}
