// What a workflow gets as its run. The interfaces document the methods, and have their types.
import { AsyncResource } from "node:async_hooks";
import type { JobDefinition } from "../jobs/definition.js";
import { detailsOf } from "../jobs/details.js";
import { backoffSpec, type CallOptions, jobSpec, type SpawnOptions, withDefaults } from "../jobs/options.js";
import { needsOf } from "../jobs/permits.js";
import { type AskOptions, checkPayload, checkSchema, nextPromptOf, promptOf } from "../jobs/prompt.js";
import type { Asking, Future, Futures, WorkflowRun } from "../jobs/run.js";
import type { Step, StepOptions } from "../jobs/steps.js";
import { type Author, checkStreamName, send, sendLog, type Stream } from "../jobs/streams.js";
import { handled } from "../runtime/aborts.js";
import { shortLived } from "../runtime/garbage.js";
import { duration } from "../runtime/time.js";
import type { Database } from "../sql/database.js";
import { Upload } from "../transport/large.js";
import { splitUsage } from "../values/amounts.js";
import { codes } from "../values/codes.js";
import { convertedTwice, passedOn } from "../values/conversions.js";
import { PermanentError } from "../values/errors.js";
import { describe, isCancellation } from "../values/failure.js";
import { maxLargeBytes } from "../values/json.js";
import { changeOf, changeThrough } from "../values/round-trip.js";
import { booleanSchema, type Schema } from "../values/schema.js";
import { Block } from "./blocks.js";
import { type Body, type Call, repairCommands } from "./calls.js";
import { asSchema } from "./clock.js";
import { runningSteps } from "./execution.js";
import { join, mapItems, select, WorkflowFuture } from "./groups.js";
import type { Host } from "./host.js";
import { never, running } from "./loop.js";
import { linkTo } from "./races.js";
import { digestOf, encodeOrFail, valueOf } from "./values.js";
import { outsideWorkflow, positions, type RunningStep, type Workflow } from "./workflow.js";

type Options = StepOptions & { schema?: Schema };

export class Runner implements WorkflowRun {
  readonly id: string;
  readonly kind: string;
  attempt!: number;
  labels!: Readonly<Record<string, string>>;
  fencingToken!: number;
  readonly handlerVersion: number;
  #host!: Host;
  readonly #workflow: Workflow;
  #author!: Author;

  constructor(host: Host, workflow: Workflow) {
    const { job } = host;
    this.id = job.lease.job_id;
    this.kind = job.kind;
    this.handlerVersion = job.handler_version ?? 0;
    this.#workflow = workflow;
    this.moveTo(host);
    workflow.log = shortLived((text) => this.#write(sendLog, "log", text, workflow.position.step));
  }

  /** Sets all that belongs to an attempt. */
  moveTo(host: Host): void {
    this.attempt = host.job.attempt;
    this.labels = { ...host.job.labels };
    this.fencingToken = host.job.lease.fencing_token;
    this.#host = host;
    this.#author = { streams: new Map(), dropsLog: false };
  }

  /** For the integrations. */
  get internals(): { host: Host; workflow: Workflow } {
    return { host: this.#host, workflow: this.#workflow };
  }

  get signal(): AbortSignal {
    const { step, block } = this.#workflow.position;
    return step?.signal ?? block.exposedSignal;
  }

  get replaying(): boolean {
    return this.#workflow.replaying && !this.#workflow.position.step;
  }

  get cancelReason(): string | undefined {
    return this.#workflow.cancelReason;
  }

  now(): Date {
    return new Date(this.#workflow.nowMs);
  }

  // What a step's function can use too.

  progress(value: unknown): Promise<void> {
    if (this.replaying) return Promise.resolve();
    const progress = encodeOrFail(this.#workflow, "the progress", value);
    this.#workflow.accept("the progress", changeOf(value));
    this.#host.setProgress(progress);
    return Promise.resolve();
  }

  reportUsage(usage: object, given?: Step): void {
    const step = given ? runningSteps.get(given) : this.#workflow.position.step;
    if (!step) throw new PermanentError(codes.invalidStep, "call reportUsage in a step, with the argument that it got");
    const { amounts, faults } = splitUsage(usage, this.#host.warnings);
    const late = `the usage of "${step.path}" is not counted: the step had already ended`;
    if (step.returned) this.#host.warnings.add(codes.usageDropped, late);
    else faults.push(...step.meter.report(amounts));
    if (faults.length > 0) throw new PermanentError(codes.invalidStep, faults.join("; "));
  }

  stream(name: string): Stream {
    checkStreamName(name);
    // The listener of an event emitter may run outside the context of the step that added it.
    const opener = this.#workflow.position.step;
    return {
      write: (text) => {
        if (typeof text !== "string") throw new TypeError(`stream "${name}" takes strings, not ${typeof text}`);
        const step = opener ?? this.#workflow.position.step;
        this.#write(send, name, text, step);
        return running === this.#workflow ? Promise.resolve() : this.#host.output.room();
      },
    };
  }

  #write(sender: typeof send, stream: string, text: string, step: RunningStep | undefined): void {
    if (step ? step.returned : this.#workflow.replaying) return;
    const source = step?.path ?? `work.turn/${this.#workflow.turn}`;
    outsideWorkflow(() => sender(this.#host.output, step ?? this.#author, stream, source, text));
  }

  // Blocks.

  scope<T>(name: string, fn: () => T | PromiseLike<T>): Promise<T> {
    const workflow = this.#workflow;
    const position = workflow.locate(name);
    if (workflow.closed) return workflow.rejectCall(undefined);
    try {
      const result = positions.run({ ...position, scope: workflow.claim(position.scope, name, "scope") }, fn);
      // A signal wait stays one, so that it takes nothing after it has lost a race.
      return result instanceof WorkflowFuture ? (result as Promise<T>) : Promise.resolve(result);
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  async abortable<T>(fn: () => T | PromiseLike<T>, { signal }: CallOptions = {}): Promise<T> {
    const outer = this.#workflow.locate("run.abortable").block;
    return this.#runBlock(new Block(outer, "abortable"), [outer.signal, signal], fn);
  }

  async timeout<T>(name: string, ms: number, fn: () => T | PromiseLike<T>): Promise<T> {
    const workflow = this.#workflow;
    if (typeof name !== "string") throw new TypeError("run.timeout takes a name, milliseconds and a function");
    const delay = duration("ms", Math.max(0, ms));
    const outer = workflow.locate(name).block;
    if (outer.signal.aborted) return workflow.rejectCall(outer.signal.reason);
    const block = new Block(outer);
    const clear = workflow.startTimeout(name, delay, (error) => block.controller.abort(error));
    workflow.blocks.onAbort([block.signal], clear);
    return this.#runBlock(block, [outer.signal], fn);
  }

  async cleanup<T>(fn: () => T | PromiseLike<T>): Promise<T> {
    const workflow = this.#workflow;
    if (workflow.position.step) return fn();
    const outer = workflow.locate("run.cleanup").block;
    // A `catch` around the whole workflow would undo a job that only starts over.
    if (workflow.ending?.how === "continued" && !outer.cleansUp) return never();
    const wasAborted = outer.signal.aborted;
    workflow.openCleanups++;
    try {
      return await this.#runBlock(new Block(outer, "cleanup"), [], fn);
    } catch (error) {
      const message = `the cleanup may be incomplete: ${describe(error)}`;
      if (!workflow.replaying && !isCancellation(error)) workflow.warnings.add(codes.cleanupFailed, message);
      throw error;
    } finally {
      workflow.openCleanups--;
      if (!wasAborted) outer.signal.throwIfAborted();
    }
  }

  #runBlock<T>(block: Block, signals: (AbortSignal | undefined)[], fn: () => T | PromiseLike<T>): Promise<T> {
    const workflow = this.#workflow;
    const aborted = signals.find((signal) => signal?.aborted);
    if (aborted || workflow.closed) return workflow.rejectCall(aborted?.reason);
    return positions.run({ ...workflow.position, block }, () => workflow.blocks.run(block, signals, fn));
  }

  map<Item, Result>(
    name: string,
    items: Iterable<Item>,
    fn: (item: Item, index: number) => Result | PromiseLike<Result>,
    { limit }: { limit: number },
  ): Promise<Result[]> {
    if (!(limit >= 1) || Math.floor(limit) !== limit) throw new RangeError(`limit must be at least 1, got ${limit}`);
    const list = [...items];
    const runItem = async (index: number) => this.scope(String(index), () => fn(list[index] as Item, index));
    return this.scope(name, () => mapItems(this.#workflow, list, limit, runItem));
  }

  // Steps and questions.

  step<T>(name: string, fn: (step: Step) => unknown, options: Options = {}): Promise<T> {
    return this.#step(name, fn, options, { fn: (step) => fn(step) });
  }

  sqlStep<T>(name: string, db: Database<unknown>, fn: (tx: unknown, step: Step) => unknown, options: Options = {}) {
    return this.#step<T>(name, fn, options, { db, fn: (step, tx) => fn(tx, step) });
  }

  #step<T>(name: string, fn: unknown, options: Options, work: Pick<Body, "fn" | "db">): Promise<T> {
    const outcomeOf = async (call: Call) => (await valueOf(this.#workflow, await this.#workflow.wait([call]))) as T;
    try {
      const call = this.#makeStep(name, fn, options, work);
      return linkTo(call, outcomeOf(call));
    } catch (error) {
      return Promise.reject(error as Error);
    }
  }

  #makeStep(name: string, fn: unknown, options: Options, work: Pick<Body, "fn" | "db">): Call {
    const workflow = this.#workflow;
    // These would otherwise fail only after the step has begun.
    if (typeof fn !== "function") workflow.stop(codes.invalidStep, `step "${name}" needs a function`);
    backoffSpec(options.backoff);
    duration("timeoutMs", options.timeoutMs);
    const needs = needsOf(options);
    const digest = options.input === undefined ? undefined : digestOf(options.input);
    const call = workflow.make("step", name, options.schema, options.signal);
    call.needs = needs;
    call.digest = digest;
    if (!call.givenUp && !workflow.journal.outcome(call.path)) {
      const context = new AsyncResource("step");
      call.body = { ...work, options: { ...options }, details: detailsOf(options), context, site: new Error() };
    }
    workflow.tie(call, options.signal);
    return call;
  }

  async ask<T>(name: string, ...args: [Asking] | [AskOptions["send"], Asking]): Promise<T> {
    const workflow = this.#workflow;
    const options = args.length === 1 ? { ...args[0] } : { ...args[1], send: args[0] };
    const schema = options.schema === Boolean ? booleanSchema : (options.schema as Schema | undefined);
    const withinMs = duration("withinMs", Math.max(0, options.withinMs));
    const advice = 'pass `schema: Boolean` or a validator, or the answer "no" would pass for an approval';
    if (!schema) workflow.stop(codes.invalidStep, `question "${name}" has no schema: ${advice}`);
    const call = workflow.make("question", name, schema);
    const { path } = call;
    if (call.givenUp) return workflow.rejectCall(call.givenUp.reason);
    checkSchema(workflow, path, schema);
    checkPayload(workflow, path, options.payload, `. After a repair, ask again with ${repairCommands(call)}`);
    if (workflow.isNew(call))
      workflow.records.push({
        path,
        question: true,
        prompt: asSchema(() => promptOf(workflow, path, options, schema)),
      });
    const fn = async (step: Step) => {
      await options.send?.(Object.assign(step, { number: workflow.journal.get(path)?.number ?? 0 }));
    };
    call.body = { fn, options: {}, context: new AsyncResource("step") };
    call.question = { withinMs, nextPrompt: () => nextPromptOf(workflow, path, options, schema) };
    workflow.tie(call);
    return (await valueOf(workflow, await workflow.wait([call]))) as T;
  }

  // Timers, signals and children.

  sleep(name: string, ms: number): Promise<void> {
    const timer = this.timer(name, ms);
    this.#workflow.tie(timer.call);
    timer.isSleep = true;
    return timer as Promise<unknown> as Promise<void>;
  }

  waitFor<T>(name: string, options: { schema?: Schema<unknown, T>; timeoutMs?: number } = {}): Promise<T> {
    const workflow = this.#workflow;
    const ms = options.timeoutMs === undefined ? undefined : duration("timeoutMs", Math.max(0, options.timeoutMs));
    const future = this.onSignal(name, options);
    const { call } = future;
    const expire = (error: Error) => {
      future.timedOut = true;
      workflow.giveUp(call, error);
    };
    workflow.tie(call);
    if (ms !== undefined && !call.givenUp)
      call.disposers.push(workflow.startTimeout(`${name} timeout`, ms, expire, call));
    return future;
  }

  timer(name: string, ms: number): WorkflowFuture<null> {
    const timer_ms = duration("ms", Math.max(0, ms));
    const call = this.#workflow.make("timer", name);
    call.dueMs = call.madeMs + timer_ms;
    return this.#future(call, () => ({ timer_ms }));
  }

  onSignal<T>(name: string, { schema }: { schema?: Schema<unknown, T> } = {}): WorkflowFuture<T> {
    return this.#future(this.#workflow.make("signal", name, schema), () => ({ signal: name }));
  }

  #future<T>(call: Call, start: () => object): WorkflowFuture<T> {
    if (this.#workflow.isNew(call)) this.#workflow.records.push({ path: call.path, ...asSchema(start) });
    return new WorkflowFuture(this.#workflow, call);
  }

  spawn<T>(name: string, job: JobDefinition | string, input?: unknown, options: SpawnOptions = {}): Future<T> {
    const workflow = this.#workflow;
    const { kind, options: defaults } = typeof job === "string" ? { kind: job, options: undefined } : job;
    const what = `the input of child "${name}"`;
    const encoded = encodeOrFail(workflow, what, input, maxLargeBytes);
    const labels = { ...this.labels, ...(options.labels ?? defaults?.labels) };
    const spec = jobSpec(kind, Upload.of(encoded) ?? encoded, { ...withDefaults(defaults, options), labels });
    const call = workflow.make("child", name, defaults?.result);
    call.digest = digestOf(encoded);
    call.detached = options.detached;
    const recorded = workflow.journal.get(call.path)?.child_kind ?? kind;
    if (recorded !== kind && !call.givenUp)
      workflow.stop(codes.stepChanged, `child "${call.path}" is recorded with the kind "${recorded}"`);
    return this.#future(call, () => {
      const change = defaults?.input ? changeThrough(defaults.input, input, encoded) : Promise.resolve(changeOf(input));
      void handled(change.then((found) => workflow.accept(what, found)));
      const converted = kind === this.kind ? passedOn(workflow.conversions, encoded.text) : undefined;
      if (converted) workflow.accept(what, { kind: "lost", message: convertedTwice(converted) });
      if (!workflow.replaying) outsideWorkflow(() => this.#host.observeSpawn(call.path, { kind, labels }));
      const { detached, compensating } = options;
      const spawn = { job: spec, detached, compensating, cleanup: compensating === true || call.block.cleansUp };
      return { spawn, digest: this.#host.digestFor(call) };
    });
  }

  select<T>(futures: Record<string, Future<unknown>>): Promise<T> {
    return select(this.#workflow, futures) as Promise<T>;
  }

  all<T>(futures: Futures): Promise<T> {
    return join(this.#workflow, futures, false) as Promise<T>;
  }

  allSettled<T>(futures: Futures): Promise<T> {
    return join(this.#workflow, futures, true) as Promise<T>;
  }

  // Starting over.

  shouldContinueAsNew(name: string): Promise<boolean> {
    return this.step(name, () => this.#host.journal.isLong());
  }

  async continueAsNew(input: unknown): Promise<never> {
    const workflow = this.#workflow;
    const { block, item } = workflow.locate("run.continueAsNew");
    if (block.signal.aborted || workflow.closed) return workflow.rejectCall(block.signal.reason);
    if (item || block.cleansUp)
      workflow.stop(codes.invalidStep, "cannot continue as new inside run.map or run.cleanup: do that afterwards");
    workflow.end("continued", input);
    return never();
  }

  version(): never {
    throw new TypeError("a workflow has no run.version: branch on run.handlerVersion");
  }
}
