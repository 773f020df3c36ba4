// The TypeScript worker and client of the workload `workflows`. workflows.py does the same in Python, and runs the
// children of both. The workflows are those of the SDK's simulation. jepsen/history/workflows.go describes the reports.
import { randomInt } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import {
  codes,
  Holdfast,
  HoldfastError,
  type Job,
  RetryableError,
  type Step,
  type StepOptions,
  type WorkflowRun,
} from "holdfast-sdk";
import pg from "pg";
import { generate, interpret } from "../../../sdk/typescript/test/workflow-simulation/programs.js";
import { Calls, type Effect, type Event, type World } from "../../../sdk/typescript/test/workflow-simulation/world.js";

interface Request {
  job: string;
  seed: number;
  continues: number;
}

const retries = { attempts: 0, backoff: { firstMs: 50, longestMs: 200 } };
const keepInMemory = process.env.KEEP_IN_MEMORY === "true";
const failureRates: Record<string, number> = { step: 0, risky: 0.5 };
const reportTypes = { called: "called", got: "received", failed: "failed", "gave up": "gave_up" };
const retriedForEver: unknown[] = [codes.replayDiverged, codes.notDeterministic];
const unexpectedEndings: unknown[] = [codes.invalidStep, codes.outputRefused, codes.interrupted];

const app = new Holdfast({ retryForMs: 600_000 });
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL, max: 16 });

/** Writes a report. A write to a pipe is synchronous, so a kill cannot lose it. */
function report(type: string, fields: object = {}): void {
  process.stdout.write(`${JSON.stringify({ type, ...fields })}\n`);
}

function newValue(): number {
  return randomInt(1, 2 ** 48);
}

function choice<T>(items: T[]): T | undefined {
  return items[Math.floor(Math.random() * items.length)];
}

/** What the function of a step has got beside its signal, which is all that the simulation passes on. */
const stepArguments = new WeakMap<AbortSignal, { key: string; tx?: pg.PoolClient }>();

function notingArguments(run: WorkflowRun): WorkflowRun {
  const note = (step: Step, tx?: pg.PoolClient) => {
    stepArguments.set(step.signal, { key: step.idempotencyKey, tx });
    return step;
  };
  const original = { step: run.step.bind(run), sqlStep: run.sqlStep.bind(run) };
  return Object.assign(run, {
    step: (name: string, fn: (step: Step) => unknown, options: StepOptions) =>
      original.step(name, (step) => fn(note(step)), options),
    sqlStep: (name: string, db: pg.Pool, fn: (tx: unknown, step: Step) => unknown, options: StepOptions) =>
      original.sqlStep(name, db, (tx, step) => fn(tx, note(step, tx)), options),
  });
}

/** The world of one run of the workflow's function. */
class ReportingWorld implements World {
  readonly db = pool;
  readonly #run: WorkflowRun;
  readonly #startToken: number;
  readonly #unreported: [type: string, fields: object][] = [];
  readonly #refused = new Set<string>();

  constructor(run: WorkflowRun) {
    this.#run = run;
    this.#startToken = run.fencingToken;
  }

  report(type: string, fields: object = {}): void {
    report(type, { job: this.#run.id, token: this.#run.fencingToken, start_token: this.#startToken, ...fields });
  }

  observe({ what, kind, path, value, at }: Event): void {
    // A refused call counts as never made: its step must not run, and giving it up reaches no goal.
    if (what === "refused") this.#refused.add(path);
    if (what === "refused" || this.#refused.has(path)) return;
    // A rehearsal looks like a replay, but nothing follows it.
    this.#unreported.push([reportTypes[what], { kind, call: path, value: String(value), now_ms: at }]);
    if (!this.#run.replaying) this.#reportEvents();
  }

  #reportEvents(): void {
    for (const [type, fields] of this.#unreported.splice(0)) this.report(type, fields);
  }

  async act({ kind, path }: Effect, signal: AbortSignal): Promise<number> {
    const { key, tx } = stepArguments.get(signal) ?? {};
    const value = newValue();
    this.#reportEvents();
    this.report("executed", { kind, call: path, value: String(value), key });
    if (tx) await tx.query("INSERT INTO effects VALUES ($1, $2, $3)", [this.#run.id, path, value]);
    // Half of the functions ignore their signal.
    await sleep(choice([0, 20, 100, 300]), undefined, choice([{ signal }, {}]));
    if (Math.random() < (failureRates[kind] ?? 0.15)) throw new RetryableError("planned");
    this.report("returned", { call: path, value: String(value) });
    return value;
  }
}

/**
 * Lets a program run in a workflow that was resumed from memory. That takes a journal of 4 KiB and several suspensions,
 * which few programs have by themselves.
 */
async function prelude(run: WorkflowRun): Promise<void> {
  await run.step("padding", () => "x".repeat(4096));
  for (let number = 0; number < 3; number++) await run.sleep(`prelude ${number}`, 400);
}

const generated = app.workflow("generated-typescript", { keepInMemory }, async (run, seed: number) => {
  const world = new ReportingWorld(run);
  world.report("began");
  if (seed % 2 === 0) await prelude(run);
  return interpret(generate(seed), new Calls(notingArguments(run), world));
});

/** Returns false if the cluster needs an operator to accept a risk. */
async function continueJob(job: string, seed: number): Promise<boolean> {
  // After a cut, results may arrive in another order, which changes arguments that are shared.
  for (const fromStep of generate(seed).shares ? [undefined] : [undefined, "work.end"]) {
    try {
      await app.continueJob(job, { fromStep });
      return true;
    } catch (error) {
      if (!(error instanceof HoldfastError && /--from|--include-once/.test(error.message))) throw error;
    }
  }
  return false;
}

async function sendInput({ id, attempts, questions, view }: Job, cancels: boolean): Promise<void> {
  const question = choice(questions);
  const wait = choice(view?.waits.filter(({ type }) => type === "signal") ?? []);
  try {
    if (cancels && attempts > 0 && Math.random() < 0.5) await app.cancel(id);
    else if (question && Math.random() < 0.7) await app.answer(id, newValue(), { number: question.number });
    else if (wait) await app.signal(id, wait.name.replace(/.*\//, ""), newValue());
  } catch (error) {
    // The job or the question has just ended.
    if (!(error instanceof HoldfastError && ["Terminal", "ReplayConflict"].includes(error.code))) throw error;
  }
}

/** Sends signals, answers and perhaps a cancellation to a job, and returns its final state. */
async function accompany(id: string): Promise<string> {
  const cancels = Math.random() < 0.25;
  let job = await app.get(id);
  while (job.state === "running" && !retriedForEver.includes(job.error?.code)) {
    await sleep(Math.random() * 500);
    await sendInput(job, cancels);
    job = await app.get(id);
  }
  if (unexpectedEndings.includes(job.error?.code))
    throw new Error(`no program should end with ${JSON.stringify(job.error)}`);
  return job.state;
}

async function runGeneration({ job, seed, continues }: Request): Promise<void> {
  try {
    if (continues === 0) await generated.submit(seed, { ...retries, id: job });
    const isRunning = continues === 0 || (await continueJob(job, seed));
    report("result", { job, value: isRunning ? await accompany(job) : undefined });
  } catch (error) {
    report("result", { job, error: String(error) });
  }
}

report("ready");
if (process.argv[2] === "worker") {
  await app.work({ concurrency: 10, leaseTtlMs: Number(process.env.LEASE_TTL_MS), drainTimeoutMs: 200, exit: true });
} else {
  for await (const line of createInterface(process.stdin)) void runGeneration(JSON.parse(line) as Request);
}
