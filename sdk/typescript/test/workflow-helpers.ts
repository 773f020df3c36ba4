// What the tests of workflows against a real node share.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { after, before, beforeEach } from "node:test";
import { promisify } from "node:util";
import { setFlagsFromString } from "node:v8";
import {
  Holdfast,
  type Hooks,
  PermanentError,
  type Run,
  type Step,
  type StepOptions,
  type SubmitOptions,
  type WorkerOptions,
  type WorkflowRun,
} from "holdfast-sdk";
import { startCluster, type TestCluster } from "holdfast-sdk/testing";
import { binary, call, eventually, suspended, warningsOf } from "./helpers.js";

// These tests are too short to repay the CPU time of the optimizing compilers.
setFlagsFromString("--no-opt --no-turbofan --no-maglev");

export const dayMs = 86_400_000;
export const silent = { warn: () => undefined };

export type Program<Input = never> = (run: WorkflowRun, input: Input) => unknown;

interface Entry {
  kind: string;
  name?: string;
  turn?: number;
  cleanup?: boolean;
  delay_ms?: number;
  error?: { message: string };
}

export function nameOf(error: unknown): string {
  return (error as Error).name;
}

export function decline(): never {
  throw new PermanentError("declined");
}

export async function aborted({ signal }: Step): Promise<void> {
  if (!signal.aborted) await once(signal, "abort");
}

/** The function of a step that ends only when it is told to. */
export async function stall(step: Step): Promise<never> {
  await aborted(step);
  throw step.signal.reason;
}

/** Counts the effects of steps outside the engine. */
class Service {
  /** The names of the steps that fail, and of those that run until they are aborted. */
  down: string[] = [];
  stalled: string[] = [];
  effects: string[] = [];
  readonly #keys = new Map<string, Set<string>>();

  step(run: Run, name: string, options?: StepOptions): Promise<string> {
    const act = async (step: Step) => {
      this.effects.push(name);
      this.#keys.set(name, (this.#keys.get(name) ?? new Set<string>()).add(step.idempotencyKey));
      if (this.stalled.includes(name)) await stall(step);
      if (this.down.includes(name)) decline();
      return name;
    };
    return run.step(name, act, options);
  }

  began(name: string): Promise<void> {
    return eventually(() => this.effects.includes(name));
  }

  get repeated(): string[] {
    return this.effects.filter((name, index) => this.effects.indexOf(name) < index).sort();
  }

  get withNewKeys(): string[] {
    return [...this.#keys].flatMap(([name, keys]) => (keys.size > 1 ? name : []));
  }

  repair(): void {
    this.down = [];
    this.stalled = [];
  }

  reset(): void {
    this.repair();
    this.effects = [];
    this.#keys.clear();
  }
}

/**
 * One node and one worker for all tests of a file. A label selects the code of each job. The tests run
 * one at a time, because awaiting a result skips time for all jobs.
 */
export class Harness {
  readonly app: Holdfast;
  readonly service = new Service();
  cluster!: TestCluster;
  readonly #programs: Program[] = [];
  #stopWorker: (() => Promise<void>) | undefined;

  constructor({ hooks, timeSkipping = true }: { hooks?: Hooks[]; timeSkipping?: boolean } = {}) {
    this.app = new Holdfast({ env: {}, hooks, logger: silent });
    const dispatch = (run: Run, input: never) =>
      this.#programs[Number(run.labels.program)]?.(run as WorkflowRun, input);
    this.app.workflow("workflow", dispatch);
    this.app.job("plain", { version: 1 }, dispatch);
    before(async () => {
      this.cluster = await startCluster({ timeSkipping });
      this.app.connect({ nodes: this.cluster.nodes, env: {} });
    });
    beforeEach(() => this.service.reset());
    after(() => this.cluster.stop());
  }

  get node(): string {
    return this.cluster.nodes[0] ?? "";
  }

  /** Starts the worker, unless it is running. */
  work(options?: WorkerOptions): void {
    this.#stopWorker ??= this.cluster.work(this.app, options);
  }

  async stopWorker(): Promise<void> {
    await this.#stopWorker?.();
    this.#stopWorker = undefined;
  }

  /** Returns the options with which a job of the kind "workflow" or "plain" runs a program. */
  running(program: Program): { labels: { program: string }; attempts: number } {
    return { labels: { program: String(this.#programs.push(program) - 1) }, attempts: 1 };
  }

  async start(program: Program, options?: SubmitOptions, input?: unknown): Promise<string> {
    this.work();
    return (await this.app.submit("workflow", input, { ...this.running(program), ...options })).id;
  }

  async result(program: Program, options?: SubmitOptions, input?: unknown): Promise<unknown> {
    return this.app.result(await this.start(program, options, input));
  }

  /** Returns the code and message of a job that has to fail. */
  async failure(id: string): Promise<string> {
    const { state, error } = await this.app.wait(id);
    assert.ok(error && state === "failed", `the job is ${state}`);
    return `${error.code}: ${error.message}`;
  }

  /** Like `failure`, for a job that is retried until a deploy fixes it. */
  async attemptError(id: string): Promise<string> {
    await eventually(async () => (await this.app.get(id)).error !== undefined);
    const { error } = await this.app.get(id);
    return `${error?.code ?? ""}: ${error?.message ?? ""}`;
  }

  async cancel(id: string): Promise<void> {
    await this.app.cancel(id, { reason: "not needed" });
    assert.equal((await this.app.wait(id)).state, "cancelled");
  }

  /** A step that sends a signal to its own job. */
  async send(run: Run, name: string, value: string): Promise<void> {
    await run.step(`send ${value}`, () => this.app.signal(run.id, name, value));
  }

  suspended(id: string): Promise<void> {
    return suspended(this.node, id);
  }

  async warnings(id: string): Promise<string> {
    // A loaded machine can make any round look blocked.
    return (await warningsOf(this.node, id)).filter((text) => !text.startsWith("workflow_blocked")).join("\n");
  }

  async entries(id: string, kind: string): Promise<Entry[]> {
    const response = await call(this.node, "EventsAfter", { process_id: id });
    const { events } = JSON.parse(response) as { events: { payload: Entry | null }[] };
    return events.flatMap(({ payload }) => (payload?.kind === kind ? payload : []));
  }

  /** Runs `holdfast job`. The node has its gRPC port just below the HTTP one. */
  async cli(...args: string[]): Promise<string> {
    const addr = `127.0.0.1:${Number(new URL(this.node).port) - 1}`;
    return (await promisify(execFile)(binary, ["job", `--addrs=${addr}`, ...args])).stdout;
  }

  /** Ends a job's lease behind its worker's back. */
  async revokeLease(id: string, outcome: object = { release: true }): Promise<void> {
    const lease = JSON.parse(await call(this.node, "GetProcessLease", { process_id: id })) as Record<string, unknown>;
    const { lease_token: token, fencing_token } = lease;
    const attempts = [{ lease: { job_id: id, token, fencing_token }, ...outcome }];
    assert.doesNotMatch(await call(this.node, "FinishJobs", { attempts }), /"definite"/);
  }
}
