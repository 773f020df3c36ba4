import { Client } from "../client/client.js";
import type { Registration } from "../jobs/attempt.js";
import { type DefinitionOptions, encodeInput, type JobDefinition } from "../jobs/definition.js";
import type { FailedJob } from "../jobs/failure-handler.js";
import { type FailureHandler, type JobOptions, jobSpec, withDefaults } from "../jobs/options.js";
import type { Run, WorkflowRun } from "../jobs/run.js";
import type { Queryable } from "../sql/database.js";
import { Outbox } from "../sql/outbox.js";
import { checkNames } from "../transport/registry.js";
import { encode, type Stored, stringify } from "../values/json.js";
import { changeOf, rejectChange } from "../values/round-trip.js";
import { type Schema, validate } from "../values/schema.js";
import { Worker, type WorkerOptions } from "./worker.js";

type Handler<Input, Result> = (run: Run, input: Input) => Result | PromiseLike<Result>;
type Workflow<Input, Result> = (run: WorkflowRun, input: Input) => Result | PromiseLike<Result>;

type WorkflowOptions = Omit<DefinitionOptions, "input" | "result" | "once">;
type Defaults = JobOptions & { input?: undefined; result?: undefined };
type FailureOptions<Input> = Pick<DefinitionOptions, "version" | "checkable"> & { input?: Schema<unknown, Input> };

const maxHandlerVersion = 1000;

/** An application: its kinds of jobs, and its connection to a cluster. */
export class Holdfast extends Client {
  readonly #handlers = new Map<string, Registration>();
  readonly #workflows = new Map<string, Registration>();
  readonly #schedules: string[] = [];

  /** @internal */
  get declaredSchedules(): readonly string[] {
    return this.#schedules;
  }

  /** Defines a kind of job. Omit the handler in an application that only submits or spawns it. */
  job<In, Input, Out, Result>(
    kind: string,
    options: JobOptions & {
      input: Schema<In, Input>;
      result: Schema<Out, Result>;
      version?: number;
      checkable?: boolean;
    },
    handler?: Handler<Input, NoInfer<Out | Result>>,
  ): JobDefinition<In, Result>;
  job<In, Input, Out>(
    kind: string,
    options: JobOptions & { input: Schema<In, Input>; result?: undefined; version?: number; checkable?: boolean },
    handler?: Handler<Input, Out>,
  ): JobDefinition<In, Stored<Out>>;
  job<Input, Out, Result>(
    kind: string,
    options: JobOptions & { input?: undefined; result: Schema<Out, Result>; version?: number; checkable?: boolean },
    handler?: Handler<Input, NoInfer<Out | Result>>,
  ): JobDefinition<Input, Result>;
  job<Input, Out>(kind: string, handler?: Handler<Input, Out>): JobDefinition<Input, Stored<Out>>;
  job<Input, Out>(kind: string, options: Defaults, handler?: Handler<Input, Out>): JobDefinition<Input, Stored<Out>>;
  job<Input, Out>(
    kind: string,
    options: Defaults & { version?: number; checkable?: boolean },
    handler: Handler<Input, Out>,
  ): JobDefinition<Input, Stored<Out>>;
  job(
    kind: string,
    second?: DefinitionOptions | Registration["handler"],
    third?: Registration["handler"],
  ): JobDefinition {
    const [options, handler] = typeof second === "function" ? [{}, second] : [second ?? {}, third];
    return this.#define(this.#handlers, kind, options, handler);
  }

  /**
   * Like `job`, for a function that is deterministic between its steps. Its races, timeouts and cancellations replay
   * exactly. I/O, native timers, clocks and random numbers belong in steps. By default it has version 1, and is
   * checkable. A kind can have a plain handler too, which finishes the jobs that it has started.
   */
  workflow<In, Input, Out, Result>(
    kind: string,
    options: WorkflowOptions & { input: Schema<In, Input>; result: Schema<Out, Result> },
    workflow: Workflow<Input, NoInfer<Out | Result>>,
  ): JobDefinition<In, Result>;
  workflow<In, Input, Out>(
    kind: string,
    options: WorkflowOptions & { input: Schema<In, Input>; result?: undefined },
    workflow: Workflow<Input, Out>,
  ): JobDefinition<In, Stored<Out>>;
  workflow<Input, Out, Result>(
    kind: string,
    options: WorkflowOptions & { input?: undefined; result: Schema<Out, Result> },
    workflow: Workflow<Input, NoInfer<Out | Result>>,
  ): JobDefinition<Input, Result>;
  workflow<Input, Out>(kind: string, workflow: Workflow<Input, Out>): JobDefinition<Input, Stored<Out>>;
  workflow<Input, Out>(
    kind: string,
    options: WorkflowOptions & Defaults,
    workflow: Workflow<Input, Out>,
  ): JobDefinition<Input, Stored<Out>>;
  workflow(kind: string, second: DefinitionOptions | Registration["handler"], third?: Registration["handler"]) {
    const [options, workflow] = typeof second === "function" ? [{}, second] : [second, third];
    if (typeof workflow !== "function")
      throw new TypeError("app.workflow needs a function: to only submit, use app.job");
    const { version = 1, checkable = true, keepInMemory = false, once } = options;
    if (once) throw new TypeError("a workflow cannot run at most once: pass once to its steps");
    if (typeof keepInMemory !== "boolean") throw new TypeError("keepInMemory must be true or false");
    return this.#define(this.#workflows, kind, { ...options, version, checkable }, workflow);
  }

  /**
   * Defines a handler for the option `onFailure` of other jobs. It is a plain job with the default retries, and may
   * have steps. `input` is the schema of the failed job's input. The worker's token needs the kinds of both jobs.
   */
  failureHandler<Input>(kind: string, handler: Handler<FailedJob<Input>, unknown>): FailureHandler;
  failureHandler<Input>(
    kind: string,
    options: FailureOptions<Input>,
    handler: Handler<FailedJob<Input>, unknown>,
  ): FailureHandler;
  failureHandler(
    kind: string,
    second: FailureOptions<unknown> | Registration["handler"],
    third?: Registration["handler"],
  ): FailureHandler {
    const [options, handler] = typeof second === "function" ? [{}, second] : [second, third];
    if (typeof handler !== "function") throw new TypeError("app.failureHandler needs a function");
    checkNames("failureHandler", options, ["input", "version", "checkable"]);
    const { input, version, checkable } = options;
    this.#define(this.#handlers, kind, { version, checkable }, handler, { input });
    return { kind, handlesFailure: true };
  }

  #define(
    handlers: Map<string, Registration>,
    kind: string,
    options: DefinitionOptions,
    handler: Registration["handler"] | undefined,
    failure?: Registration["failure"],
  ): JobDefinition {
    if (handler) {
      // A workflow would get the failure jobs of its kind, without their failed jobs.
      const clashes = failure ? this.#workflows.has(kind) : this.#handlers.get(kind)?.failure;
      if (handlers.has(kind) || clashes) throw new TypeError(`job kind "${kind}" already has a handler`);
      const { input, result, version, checkable = false, keepInMemory } = options;
      if (typeof checkable !== "boolean") throw new TypeError("checkable must be true or false");
      if (version !== undefined && !(Number.isInteger(version) && version >= 1 && version <= maxHandlerVersion)) {
        throw new RangeError(`version must be an integer from 1 to ${maxHandlerVersion}, got ${version}`);
      }
      if (keepInMemory && handlers !== this.#workflows) throw new TypeError("keepInMemory needs app.workflow");
      handlers.set(kind, { handler, input, result, version, checkable, failure, keepInMemory });
    }
    const what = `the input of a "${kind}" job`;
    const checked = (input: unknown) => encodeInput(kind, input, options);
    return {
      kind,
      options,
      submit: async (input, own) => this.submit(kind, await checked(input), withDefaults(options, own)),
      submitMany: async (jobs, call) => {
        const specs = Array.from(jobs, async (job) => ({
          ...withDefaults(options, job),
          kind,
          input: await checked(job.input),
        }));
        return this.submitMany(await Promise.all(specs), call);
      },
      signalOrSubmit: async (key, input, name, value, own) =>
        this.signalOrSubmit(kind, key, await checked(input), name, value, withDefaults(options, own)),
      result: async (id, call) => validate(options.result, await this.result(id, call)),
      schedule: (name, cron, input, own = {}) => {
        const job = jobSpec(kind, encode(input), withDefaults(options, own));
        // A schema may restore what JSON loses.
        if (!options.input) rejectChange(what, changeOf(input));
        this.#schedules.push(stringify({ name, cron, job, missed: own.missed, overlap: own.overlap }));
      },
    };
  }

  /**
   * Returns the transactional outbox of a PostgreSQL database. To submit and signal, `db` has to run its queries in
   * your transaction. To wait for a job, it has to run them outside of one, as a pool does.
   */
  outbox(db: Queryable): Outbox {
    return new Outbox(db, this, this.logger, this.hooks);
  }

  /**
   * Runs the handlers and schedules that have been defined so far, and resolves after a graceful
   * shutdown. It waits for a cluster that is unavailable, and rejects if the cluster rejects the worker.
   */
  async work(options: WorkerOptions = {}): Promise<void> {
    const { transport, logger } = this;
    const handlers = new Map(this.#handlers);
    const workflows = new Map(this.#workflows);
    if (!transport.connection.checking) {
      await new Worker(transport, logger, this.hooks, handlers, workflows, [...this.#schedules], options).run();
      return;
    }
    const list = (sort: typeof handlers, workflow?: string) =>
      Array.from(sort, ([kind, { version, checkable }]) => ({ kind, version, checkable, workflow }));
    await transport.call("BeginCheck", { handlers: [...list(handlers), ...list(workflows, "typescript")] });
    // Hooks would report attempts that have not happened.
    await new Worker(transport, logger, [], handlers, workflows, [], options).run();
  }

  /** @internal Runs a worker for the `holdfast job check` at a URL, until that has its report. */
  async workInCheck<T>(url: string, report: Promise<T>): Promise<T> {
    const restore = this.connectToCheck(url);
    const shutdown = new AbortController();
    const worker = this.work({ drainTimeoutMs: 0, signal: shutdown.signal });
    try {
      return await Promise.race([report, worker.then(() => report)]);
    } finally {
      shutdown.abort();
      await worker.finally(restore);
    }
  }
}
