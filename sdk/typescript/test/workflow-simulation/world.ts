// What a test workflow does to the world, and what it tells an observer. It uses only the public API.
import {
  type Database,
  type Future,
  type Schema,
  type Step,
  StepError,
  type StepOptions,
  type WorkflowRun,
} from "holdfast-sdk";

/** A "step" should succeed, and a "risky" one should often fail. A "limited" one needs a permit. */
export const stepKinds = ["step", "risky", "sql", "once", "limited"] as const;
export type StepKind = (typeof stepKinds)[number];
export type Argument = readonly (string | number)[];
export type Options = StepOptions & { kind?: StepKind };

/** Something that workflow code has seen. Every replay has to see the same. */
export interface Event {
  /** A call is refused if it is made after its block has been aborted. */
  what: "called" | "refused" | "got" | "failed" | "gave up";
  kind: StepKind | "question" | "signal" | "child" | "timer" | "cleanup" | "timeout";
  path: string;
  /** The argument, the result, or the code of the failure. */
  value: unknown;
  /** The workflow's time. */
  at: number;
}

export interface Span {
  from: number;
  to: number;
}

/** A run of the function of a step, or of the one that sends a question. */
export interface Effect {
  kind: StepKind | "question";
  path: string;
  argument: Argument;
}

/** Each run of the workflow's function, and so each replay, gets its own. */
export interface World {
  db: Database<unknown>;
  /** Is workflow code, so it must do no I/O. */
  observe(event: Event): void;
  /** Says when, in the workflow's time, a call is awaited. */
  observeWait?(path: string, span: Span): void;
  /** Returns an integer that no other run has returned. */
  act(effect: Effect, signal: AbortSignal): Promise<number>;
}

/** A future, with a function that awaits it and reports its outcome. */
export interface Started<F = Future<unknown>> {
  name: string;
  future: F;
  read(): Promise<number | undefined>;
}

const integer: Schema<unknown, number> = {
  "~standard": {
    version: 1,
    validate: (value) => (typeof value === "number" ? { value } : { issues: [{ message: "expected a number" }] }),
  },
};

/** Makes the calls of one scope, and reports them with their outcomes to the world. */
export class Calls {
  readonly run: WorkflowRun;
  readonly #world: World;
  /** It does not come from the async context, so that the oracle notices if the engine loses that. */
  readonly #prefix: string;

  constructor(run: WorkflowRun, world: World, prefix = "") {
    this.run = run;
    this.#world = world;
    this.#prefix = prefix;
  }

  #observe(what: Event["what"], kind: Event["kind"], name: string, value?: unknown): void {
    this.#world.observe({ what, kind, path: this.#prefix + name, value, at: this.run.now().getTime() });
  }

  #start<F extends PromiseLike<unknown>>(kind: Event["kind"], name: string, argument: unknown, future: F): Started<F> {
    this.#observe(this.run.signal.aborted ? "refused" : "called", kind, name, argument);
    return { name, future, read: () => this.#read(kind, name, future) };
  }

  async #read(kind: Event["kind"], name: string, future: PromiseLike<unknown>): Promise<number | undefined> {
    this.#beginWait([name]);
    try {
      const value = await future;
      const timedOut = kind === "signal" && value === undefined;
      this.#observe(timedOut ? "failed" : "got", timedOut ? "timeout" : kind, name, value);
      return typeof value === "number" ? value : undefined;
    } catch (error) {
      if (error instanceof StepError) this.#observe("failed", kind, name, error.code);
      else this.#observe("gave up", kind, name, (error as Error).name);
      throw error;
    }
  }

  #beginWait(names: string[]): Span {
    const span = { from: this.run.now().getTime(), to: Infinity };
    for (const name of names) this.#world.observeWait?.(this.#prefix + name, span);
    return span;
  }

  /** Reports that futures are awaited until a race is decided. */
  racing<T>(members: Started[], race: Promise<T>): Promise<T> {
    const span = this.#beginWait(members.map(({ name }) => name));
    const end = () => (span.to = this.run.now().getTime());
    race.then(end, end);
    return race;
  }

  step(name: string, argument: Argument = [], { kind = "step", ...options }: Options = {}) {
    const act = ({ signal }: Step) => this.#world.act({ kind, path: this.#prefix + name, argument }, signal);
    options.input = argument;
    if (kind === "once") Object.assign(options, { once: true, attempts: 1 });
    if (kind === "limited") options.limitKeys = ["generated"];
    const result =
      kind === "sql"
        ? this.run.sqlStep(name, this.#world.db, (_, step) => act(step), options)
        : this.run.step(name, act, options);
    return this.#start(kind, name, argument, result).read();
  }

  ask(name: string, withinMs: number) {
    const effect: Effect = { kind: "question", path: this.#prefix + name, argument: [] };
    const send = ({ signal }: Step) => this.#world.act(effect, signal);
    return this.#start("question", name, [], this.run.ask(name, { send, withinMs, schema: integer })).read();
  }

  sleep(name: string, ms: number) {
    return this.#start("timer", name, ms, this.run.sleep(name, ms)).read();
  }

  // Futures. The simulated node gives a signal to a wait of any name.

  waitFor(name: string, timeoutMs?: number) {
    const wait = this.#start("signal", name, null, this.run.waitFor(name, { schema: integer, timeoutMs }));
    if (timeoutMs) this.#observe("called", "timeout", name, timeoutMs);
    return wait;
  }

  onSignal(name: string): Started {
    return this.#start("signal", name, null, this.run.onSignal(name, { schema: integer }));
  }

  timer(name: string, ms: number): Started {
    return this.#start("timer", name, ms, this.run.timer(name, ms));
  }

  spawn(name: string, argument: Argument): Started {
    return this.#start("child", name, argument, this.run.spawn(name, "generated-child", argument));
  }

  // Scopes and blocks.

  #within(scope: string): Calls {
    return new Calls(this.run, this.#world, `${this.#prefix}${scope}/`);
  }

  scope(name: string, fn: (calls: Calls) => Promise<unknown>) {
    return this.run.scope(name, () => fn(this.#within(name)));
  }

  map<Item>(name: string, items: Item[], limit: number, fn: (calls: Calls, item: Item) => Promise<unknown>) {
    return this.run.map(name, items, (item, index) => fn(this.#within(`${name}/${index}`), item), { limit });
  }

  cleanup(name: string, fn: () => Promise<unknown>) {
    return this.run.cleanup(async () => {
      this.#observe("called", "cleanup", name);
      try {
        await fn();
      } finally {
        this.#observe(this.run.signal.aborted ? "gave up" : "got", "cleanup", name);
      }
    });
  }

  timeout<T>(name: string, ms: number, fn: () => Promise<T>): Promise<T> {
    return this.run.timeout(name, ms, () => {
      const { signal } = this.run;
      this.#observe("called", "timeout", name, ms);
      signal.addEventListener("abort", () => {
        // The reason may also be the timeout of a block around this one.
        if (String(signal.reason).startsWith(`TimeoutError: the timeout "${name}"`))
          this.#observe("failed", "timeout", name);
      });
      return fn();
    });
  }
}

/** Waits for all of them, and then throws their errors. */
export async function collect(branches: Promise<unknown>[]): Promise<void> {
  const failures = (await Promise.allSettled(branches)).filter((outcome) => outcome.status === "rejected");
  const errors = failures.map(({ reason }): unknown => reason);
  if (errors.length > 0) throw new AggregateError(errors, "some have failed");
}

/** Ignores the errors that calls are meant to throw, and rethrows any other. */
export function tolerate(error: unknown): undefined {
  if (error instanceof AggregateError) error.errors.forEach(tolerate);
  else if (!(error instanceof StepError || error instanceof DOMException)) throw error;
}
