import type { JobDefinition } from "../jobs/definition.js";
import { jobSpec, type SpawnOptions, withDefaults } from "../jobs/options.js";
import { childPath, endPath } from "../jobs/path.js";
import { type AskOptions, checkPayload, checkSchema, nextPromptOf, promptOf } from "../jobs/prompt.js";
import type { Asking, Future, Futures, Run } from "../jobs/run.js";
import type { Step, StepOptions } from "../jobs/steps.js";
import type { Stream } from "../jobs/streams.js";
import { handled, Parked } from "../runtime/aborts.js";
import { duration } from "../runtime/time.js";
import type { Database } from "../sql/database.js";
import { SqlStep } from "../sql/step-rows.js";
import { Upload } from "../transport/large.js";
import { codes } from "../values/codes.js";
import { convertedTwice, passedOn } from "../values/conversions.js";
import { maxLargeBytes } from "../values/json.js";
import { changeOf, changeThrough } from "../values/round-trip.js";
import { booleanSchema, type Schema, validate } from "../values/schema.js";
import type * as wire from "../values/wire.js";
import type { Attempt } from "./attempt.js";
import { checkFrame, checkName, clearance, deliver, enter, enterNamed, outcomeOf, record } from "./calls.js";
import { type Context, contexts, LazyPromise } from "./context.js";
import { awaitNews, PlainFuture, type WriteStart } from "./future.js";
import { join, select } from "./group.js";
import { mapItems } from "./map.js";
import { runStep, type StepSpec } from "./step.js";
import { reportUsage } from "./usage.js";

/** @internal The run of a plain job. */
export class PlainRun implements Run {
  readonly id: string;
  readonly kind: string;
  readonly attempt: number;
  readonly labels: Readonly<Record<string, string>>;
  readonly fencingToken: number;
  readonly handlerVersion: number;
  readonly #attempt: Attempt;
  #groups = 0;

  /** @internal */
  constructor(attempt: Attempt) {
    const { job } = attempt;
    this.#attempt = attempt;
    this.id = job.lease.job_id;
    this.kind = job.kind;
    this.attempt = job.attempt;
    this.labels = { ...job.labels };
    this.fencingToken = job.lease.fencing_token;
    this.handlerVersion = job.handler_version ?? 0;
  }

  /** @internal For the integrations, which look into the journal. */
  get internals(): Attempt {
    return this.#attempt;
  }

  get signal(): AbortSignal {
    return this.#attempt.context.signal;
  }

  get replaying(): boolean {
    return this.#attempt.streams.replays(this.#attempt.context.frame);
  }

  get cancelReason(): string | undefined {
    return this.#attempt.cancellation.reason;
  }

  step(name: string, fn: (step: Step) => unknown, options: StepOptions & { schema?: Schema } = {}): Promise<unknown> {
    return this.#step(name, fn, options, () => ({ fn, sql: undefined }));
  }

  sqlStep(
    name: string,
    db: Database<unknown>,
    fn: (tx: unknown, step: Step) => unknown,
    options: StepOptions & { schema?: Schema } = {},
  ): Promise<unknown> {
    return this.#step(name, fn, options, (path) => ({
      fn: (step, tx) => fn(tx, step),
      sql: new SqlStep(this.#attempt, db, path),
    }));
  }

  #step(
    name: string,
    fn: unknown,
    options: StepOptions & { schema?: Schema },
    workAt: (path: string) => Pick<StepSpec, "fn" | "sql">,
  ): Promise<unknown> {
    const attempt = this.#attempt;
    const { kind } = attempt.host;
    if (kind.version === undefined) {
      kind.warnOnce("handler has steps but no version; declare one, so that its replays are checked");
    }
    // A replay of recorded steps must not pay for their stacks.
    const runs = typeof name === "string" && !attempt.journal.outcome(childPath(attempt.context.scope, name));
    const site = runs && attempt.host.tracebacks ? new Error() : undefined;
    return enterNamed(attempt, name, "step", async (context, ticket) => {
      const { path } = ticket;
      // The easy mistake of passing a promise would otherwise be retried for hours.
      if (typeof fn !== "function") attempt.fail(codes.invalidStep, `step "${path}" needs a function`);
      if (attempt.cancellation.reason !== undefined) attempt.warnings.ifCanceled(context, ticket);
      const outcome = await runStep(attempt, context, { ...options, path, ticket, site, ...workAt(path) });
      return deliver(attempt, context, ticket, outcome, options.schema);
    });
  }

  reportUsage(usage: Readonly<Record<string, number | null | undefined>>, step?: Step): void {
    reportUsage(this.#attempt, usage, step);
  }

  sleep(name: string, ms: number): Promise<void> {
    return handled(this.timer(name, ms).then(() => undefined));
  }

  waitFor(name: string, { schema, timeoutMs }: { schema?: Schema; timeoutMs?: number } = {}): Promise<unknown> {
    const signal = this.onSignal(name, { schema });
    if (timeoutMs === undefined) return handled(signal.then());
    const first = this.select({ signal, timeout: this.timer(`${name} timeout`, timeoutMs) });
    return handled(first.then(({ key, value }) => (key === "signal" ? value : undefined)));
  }

  timer(name: string, ms: number): Future<null> {
    const fields = { timer_ms: duration("ms", Math.max(0, ms)) };
    return new PlainFuture(this.#attempt, name, "timer", (_path, write) => write?.(fields));
  }

  onSignal<T = unknown>(name: string, { schema }: { schema?: Schema<unknown, T> } = {}): Future<T> {
    return new PlainFuture(this.#attempt, name, "signal", (_path, write) => write?.({ signal: name }), schema);
  }

  spawn(name: string, job: JobDefinition | string, input?: unknown, options: SpawnOptions = {}): Future<unknown> {
    const attempt = this.#attempt;
    const { kind, options: defaults } = typeof job === "string" ? { kind: job, options: undefined } : job;
    const start = (path: string, write?: WriteStart) => {
      const recorded = attempt.journal.get(path)?.child_kind ?? kind;
      if (recorded !== kind) attempt.fail(codes.stepChanged, `child "${path}" is recorded with the kind "${recorded}"`);
      // Such a child is often not awaited, so nothing else would show the interruption.
      if (!write && !attempt.journal.get(path) && (options.detached || options.compensating)) {
        const message = `child "${path}" was not started, because its caller was canceled: spawn it inside run.cleanup`;
        attempt.warnings.add(codes.stepDropped, message, path);
      }
      if (!write) return;
      // The hooks see the labels that the child inherits too, because those count against its limit.
      const labels = { ...this.labels, ...(options.labels ?? defaults?.labels) };
      const what = `the input of child "${path}"`;
      const encoded = attempt.encode(what, input, maxLargeBytes);
      const accept = attempt.accept.bind(attempt, what);
      // The spawn cannot wait for a schema. If that rejects the input, the child says so.
      if (defaults?.input) void handled(changeThrough(defaults.input, input, encoded).then(accept));
      else accept(changeOf(input));
      const converted = kind === this.kind ? passedOn(attempt.continuation.conversions, encoded.text) : undefined;
      if (converted) accept({ kind: "lost", message: convertedTwice(converted) });
      const upload = Upload.of(encoded);
      const spec = jobSpec(kind, upload ?? encoded, { ...withDefaults(defaults, options), labels });
      const submission = attempt.host.observeChild({ kind, labels });
      const spawn = {
        job: spec,
        detached: options.detached,
        cleanup: options.compensating === true || attempt.context.cleanup,
        compensating: options.compensating === true,
      };
      write({ spawn, after: attempt.journal.lastFailure?.path }, upload).then(
        (call) => submission.end({ id: call.child_id }),
        () => submission.end({ error: new DOMException("the attempt has ended", "AbortError") }),
      );
    };
    return new PlainFuture(attempt, name, "child", start, defaults?.result);
  }

  select<F extends Record<string, Future<unknown>>>(
    futures: F,
  ): Promise<{ [K in keyof F]: { key: K; value: Awaited<F[K]> } }[keyof F]>;
  select(futures: Record<string, Future<unknown>>): Promise<{ key: unknown; value: unknown }> {
    const { context } = this.#attempt;
    return enter(this.#attempt, context, async () => {
      // The caller may change the object during the wait.
      const keys = Object.keys(futures);
      const members = Object.values<unknown>(futures) as PlainFuture<unknown>[];
      const [index, value] = await select(this.#attempt, context, members);
      return { key: keys[index], value };
    });
  }

  all<const F extends Futures>(futures: F): Promise<{ -readonly [K in keyof F]: Awaited<F[K]> }>;
  all(futures: Futures): Promise<unknown[]> {
    return this.#join(futures, false);
  }

  allSettled<const F extends Futures>(
    futures: F,
  ): Promise<{ -readonly [K in keyof F]: PromiseSettledResult<Awaited<F[K]>> }>;
  allSettled(futures: Futures): Promise<unknown[]> {
    return this.#join(futures, true);
  }

  #join(futures: Futures, settle: boolean): Promise<unknown[]> {
    const { context } = this.#attempt;
    return enter(this.#attempt, context, () =>
      join(this.#attempt, context, [...futures] as PlainFuture<unknown>[], { group: ++this.#groups, settle }),
    );
  }

  ask<T>(name: string, ...args: [Asking] | [AskOptions["send"], Asking]): Promise<T>;
  ask(name: string, ...args: [Asking] | [AskOptions["send"], Asking]): Promise<unknown> {
    const options = args.length === 1 ? { ...args[0] } : { ...args[1], send: args[0] };
    const { withinMs, send } = options;
    const schema = options.schema === Boolean ? booleanSchema : (options.schema as Schema | undefined);
    const attempt = this.#attempt;
    return enterNamed(attempt, name, "question", async (context, ticket) => {
      const { path } = ticket;
      const within = duration("withinMs", Math.max(0, withinMs));
      const check = (offer: wire.Offer) => validate(schema, offer.value);
      const nextPrompt = () => nextPromptOf(attempt, path, options, schema);
      if (send !== undefined && typeof send !== "function")
        attempt.fail(codes.invalidStep, `question "${path}": send must be a function`);
      checkPayload(attempt, path, options.payload);
      const start = () => {
        // Only the form with options is checked.
        if (args.length === 1) checkSchema(attempt, path, schema);
        return record(attempt, context, { path, question: true, prompt: promptOf(attempt, path, options, schema) });
      };
      let outcome = outcomeOf(attempt, context, path);
      while (!outcome) {
        const { number = 0, send_path = "" } = attempt.journal.get(path) ?? (await start());
        const fn = async (step: Step) => {
          await send?.(Object.assign(step, { number }));
        };
        const sent = await runStep(attempt, context, { path: send_path, ticket, fn, withinMs: within });
        if (sent.error) {
          outcome = (context.signal.aborted ? outcomeOf(attempt, context, path) : undefined) ?? sent;
        } else {
          await clearance(attempt, context, ticket);
          outcome = await awaitNews(attempt, { wait: { path }, context, check, nextPrompt });
        }
      }
      return deliver(attempt, context, ticket, outcome, schema);
    });
  }

  continueAsNew(input: unknown): Promise<never> {
    const attempt = this.#attempt;
    const { context, cancellation } = attempt;
    const alone = context.frame.working;
    attempt.active(endPath(context.frame.path));
    const requested = attempt.call(context, () => {
      checkFrame(attempt, context);
      if (cancellation.requested !== undefined) {
        cancellation.receive();
        attempt.toldOfCancel = true;
        if (context.cleanup)
          attempt.warnings.cleanupFailed({
            code: codes.invalidStep,
            message: "cannot continue as new: the job is canceled",
          });
        attempt.root.signal.throwIfAborted();
      }
      attempt.continuation.request(context, input, alone);
      return Promise.resolve();
    });
    return handled(requested.then(() => attempt.unwinding.park()));
  }

  shouldContinueAsNew(name: string): Promise<boolean> {
    const { context, continuation, journal, rules } = this.#attempt;
    const recorded = journal.get(childPath(context.scope, name)) !== undefined;
    // A deploy has added the call to turns that are over.
    if (!recorded && !rules.strict && !continuation.caughtUp) return Promise.resolve(false);
    return this.step(name, () => continuation.due) as Promise<boolean>;
  }

  scope<T>(name: string, fn: () => T | PromiseLike<T>): Promise<T> {
    const { context } = this.#attempt;
    try {
      checkName(this.#attempt, context.scope, name);
      return this.#within({ ...context, scope: childPath(context.scope, name) }, fn);
    } catch (error) {
      if (!(error instanceof Parked)) throw error;
      return this.#attempt.call(context, () => Promise.reject(error));
    }
  }

  map<Item, Result>(
    name: string,
    items: Iterable<Item>,
    fn: (item: Item, index: number) => Result | PromiseLike<Result>,
    { limit }: { limit: number },
  ): Promise<Result[]> {
    if (!(limit >= 1) || Math.floor(limit) !== limit) throw new RangeError(`limit must be at least 1, got ${limit}`);
    const list = [...items];
    const runItem = (index: number) => this.scope(String(index), () => fn(list[index] as Item, index));
    return this.scope(name, () => mapItems(this.#attempt, list.length, limit, runItem));
  }

  cleanup<T>(fn: () => T | PromiseLike<T>): Promise<T> {
    const attempt = this.#attempt;
    const context = { ...attempt.context, signal: attempt.cleanupSignal, cleanup: true, timeout: undefined };
    return this.#within(context, async () => {
      context.frame.cleanups++;
      try {
        return await fn();
      } finally {
        context.frame.cleanups--;
        attempt.changed();
      }
    });
  }

  #within<T>(context: Context, fn: () => T | PromiseLike<T>): Promise<T> {
    return handled(contexts.run(context, async () => await fn()));
  }

  version(name: string, latest: number): Promise<number> {
    const attempt = this.#attempt;
    return enterNamed(attempt, name, "version", async (context, ticket) => {
      const { journal, concurrent } = attempt;
      const { path } = ticket;
      const version = { latest, unreached: journal.unreached.size > 0, concurrent };
      const outcome = journal.outcome(path) ?? (await record(attempt, context, { path, version }));
      const recorded = await deliver<number>(attempt, context, ticket, outcome);
      if (recorded > latest) {
        attempt.fail(
          codes.stepChanged,
          `the job has version ${recorded} of "${path}", and this worker knows up to ${latest}`,
        );
      }
      return recorded;
    });
  }

  stream(name: string): Stream {
    return this.#attempt.streams.open(name);
  }

  progress(value: unknown): Promise<void> {
    const attempt = this.#attempt;
    const { context } = attempt;
    // It does not use enter, because a report that is not awaited must not make later calls count as concurrent.
    attempt.active();
    const report = async () => {
      if (attempt.root.frame.returned) return;
      const progress = attempt.encode("the progress", value);
      attempt.accept("the progress", changeOf(value));
      await attempt.exchange.record({ progress, progress_number: ++attempt.progressReports });
      attempt.reactions.begin();
    };
    // Parking the report would make the replay repeat its step.
    if (context.frame.parent && attempt.acceptsProgress) return attempt.call(context, report, true);
    const call = () => attempt.call(context, report);
    // A function with a parked call counts as stopped, which it is only if it awaits that call.
    return attempt.halted && !attempt.suspended ? new LazyPromise(call) : context.frame.inBackground(call());
  }
}
