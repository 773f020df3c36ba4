// The TypeScript worker of the replay test: see sdk/scenarios/README.md.
import { randomBytes } from "node:crypto";
import { openSync, writeSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { type Future, Holdfast, PermanentError, RetryableError, type Run, type Step, StepError } from "holdfast-sdk";

interface Node {
  op: string;
  name: string;
  ms?: number;
  fail?: "final" | "flaky";
  catch?: boolean;
  stubborn?: boolean;
  large?: boolean;
  style?: string;
  losers?: "join" | "leave";
  limit?: number;
  one_name?: boolean;
  later?: boolean;
  rounds?: number[][];
  ops?: Node[];
  branches?: Node[][];
  act?: Node;
  undo?: Node;
}

interface Handler {
  number: number;
  ops: Node[];
  cleanup?: Node;
}

type Choices = Record<string, string>;

const reports = openSync(process.env.SCENARIO_REPORTS ?? "", "a");
const largeBytes = 2 ** 20 + 1000;
const mostPolls = 1000;
/** A call of a job that is not strict never settles once its attempt has ended, and would block a shared queue. */
const queueTimeoutMs = 2000;

const token = () => randomBytes(3).toString("hex");
const outcomeOf = (error: unknown) => (error instanceof StepError ? `!${error.code}` : "!ended");

/** Like p-queue, it starts a task in the async context of the one that has just finished. */
class Queue {
  readonly #waiting: (() => Promise<void>)[] = [];
  readonly #timeoutMs: number | undefined;
  #free: number;

  constructor(concurrency: number, timeoutMs?: number) {
    this.#free = concurrency;
    this.#timeoutMs = timeoutMs;
  }

  add(task: () => Promise<void>): Promise<void> {
    return new Promise((resolve) => {
      this.#waiting.push(() => {
        const running = task();
        resolve(running);
        return running.catch(() => undefined);
      });
      this.#next();
    });
  }

  #next(): void {
    const task = this.#free > 0 ? this.#waiting.shift() : undefined;
    if (!task) return;
    this.#free--;
    const finished = this.#timeoutMs ? Promise.race([task(), sleep(this.#timeoutMs)]) : task();
    void finished.then(() => {
      this.#free++;
      this.#next();
    });
  }
}

const queues = new Map<string | undefined, Queue>();

/** The StepError of a branch of a race. */
class BranchError extends Error {
  readonly branch: number;

  constructor(branch: number, cause: StepError) {
    super(`branch ${branch} failed`, { cause });
    this.branch = branch;
  }
}

function branchOf(error: unknown): string {
  if (error instanceof BranchError) return String(error.branch);
  throw error;
}

/** One run of the handler or of a step's function. */
class FunctionRun {
  readonly #run: Run;
  readonly #handler: Handler;
  readonly #runId: string;
  readonly #choices: Choices = {};
  readonly #later: Node[] = [];

  constructor(run: Run, handler: Handler, runId: string) {
    this.#run = run;
    this.#handler = handler;
    this.#runId = runId;
  }

  report(type: string, name: string, value = "", cut = false): void {
    const source = { handler: this.#handler.number, run: this.#runId, attempt: this.#run.attempt };
    writeSync(reports, `${JSON.stringify({ ...source, type, name, value, cut, at_ms: Date.now() })}\n`);
  }

  async call(ops: Node[], cleanup?: Node): Promise<Choices> {
    let steps = 0;
    try {
      for (const node of ops) {
        await this.#sequence([node]);
        await this.#sequence(this.#later.splice(0));
        if (node.op === "step") steps++;
      }
    } finally {
      if (cleanup && this.#run.cancelReason !== undefined) {
        await this.#run.cleanup(async () => {
          await this.#decide(cleanup, String(steps));
          await this.#sequence(cleanup.ops);
        });
      }
    }
    return { ...this.#choices };
  }

  async #sequence(ops: Node[] = []): Promise<void> {
    for (const node of ops) {
      try {
        await this.#perform(node);
      } catch (error) {
        if (!node.catch || !(error instanceof StepError)) throw error;
      }
    }
  }

  async #perform(node: Node): Promise<unknown> {
    switch (node.op) {
      case "step":
        return this.#observe(node, () => this.#step(node));
      case "delay":
        return this.#sleep(node, 0.9);
      case "timer":
      case "signal":
      case "child":
        return this.#observe(node, () => this.#future(node).then(() => ""));
      case "children":
        return this.#observe(node, () => this.#children(node));
      case "poll":
        return this.#observe(node, () => this.#poll(node));
      case "all":
      case "background":
        return this.#all(node);
      case "map":
        return this.#run.map(node.name, node.branches ?? [], (ops) => this.#holding(node, ops), {
          limit: node.limit ?? 1,
        });
      case "queue":
        return this.#enqueue(node);
      case "race":
        return this.#race(node);
      case "timeout":
        return this.#timeout(node);
      case "select":
        return this.#decide(node, await this.#observe(node, () => this.#select(node)));
      case "version":
        return this.#decide(node, await this.#version(node));
      case "fail":
        if (this.#run.attempt > (node.limit ?? 0)) return;
        this.report("fail", node.name);
        throw new RetryableError("flaky");
      default:
        throw new PermanentError("unknown_op", node.op);
    }
  }

  async #sleep(node: Node, spread: number, signal?: AbortSignal): Promise<void> {
    const ms = (node.ms ?? 0) * (1 - spread + 2 * spread * Math.random());
    await sleep(ms, undefined, { signal });
  }

  async #observe({ name }: Node, call: () => Promise<string>): Promise<string> {
    this.report("call", name);
    try {
      const value = await call();
      this.report("got", name, value);
      return value;
    } catch (error) {
      this.report("got", name, outcomeOf(error));
      throw error;
    }
  }

  async #step(node: Node): Promise<string> {
    const value = await this.#run.step(node.name, async (step) => {
      const value = { token: token(), choices: {}, padding: node.large ? "x".repeat(largeBytes) : "" };
      this.report("start", node.name, step.idempotencyKey);
      try {
        value.choices = await this.#effect(node, step);
      } catch (error) {
        this.report("end", node.name, outcomeOf(error), step.signal.aborted);
        throw error;
      }
      this.report("end", node.name, value.token, step.signal.aborted);
      if (node.fail === "final") throw new PermanentError(value.token);
      return value;
    });
    Object.assign(this.#choices, value.choices);
    return value.token;
  }

  async #effect(node: Node, { signal }: Step): Promise<Choices> {
    let choices: Choices = {};
    if (node.ops) choices = await new FunctionRun(this.#run, this.#handler, this.#runId).call(node.ops, node.undo);
    else await this.#sleep(node, 0.3, node.stubborn ? undefined : signal);
    if (node.fail === "flaky" && Math.random() < 0.5) {
      this.report("fail", node.name);
      throw new RetryableError("flaky");
    }
    return choices;
  }

  #future({ op, name, ms, ops }: Node): Future<unknown> {
    const run = this.#run;
    if (op === "timer") return run.timer(name, ms ?? 0);
    if (op === "signal") {
      this.report("listen", name);
      return run.onSignal(name);
    }
    const child = { number: this.#handler.number, ops };
    return run.spawn(name, run.kind, child, { attempts: 0, backoff: { firstMs: 50, longestMs: 200 } });
  }

  async #children({ ops = [], style }: Node): Promise<string> {
    const children = ops.map((child) => this.#future(child));
    await (style === "settle" ? this.#run.allSettled(children) : this.#run.all(children));
    return "";
  }

  async #poll({ ops = [], ms, style }: Node): Promise<string> {
    const children = ops.map((child) => this.#future(child));
    for (let polls = 0; polls < mostPolls; polls++) {
      if (await Promise.race([...children, sleep(ms, false)])) return "";
      if (style !== "settle") continue;
      const [outcome] = await this.#run.allSettled(children);
      if (outcome?.status === "rejected") throw outcome.reason;
      return "";
    }
    throw new PermanentError("spins");
  }

  async #all(node: Node): Promise<void> {
    const slots = new Queue(node.limit ?? 0);
    const branches = (node.branches ?? []).map(async (ops) => {
      if (!node.limit) return this.#sequence(ops);
      await this.#sequence(ops.slice(0, 1));
      return slots.add(() => this.#holding(node, ops.slice(1)));
    });
    if (node.style === "settle") await Promise.allSettled(branches);
    await Promise.all(branches);
  }

  #enqueue(node: Node): Promise<void> {
    const queue = queues.get(node.style) ?? new Queue(1, queueTimeoutMs);
    queues.set(node.style, queue);
    return this.#run.scope(node.name, () => queue.add(() => this.#holding(node, node.ops ?? [])));
  }

  async #holding({ name }: Node, ops: Node[]): Promise<void> {
    this.report("acquire", name, ops[0]?.name);
    try {
      await this.#sequence(ops);
    } finally {
      this.report("release", name, ops[0]?.name);
    }
  }

  async #decide({ name, act, one_name, later }: Node, choice: string): Promise<void> {
    this.report("decide", name, choice);
    this.#choices[name] = choice;
    const acts = act ? [{ ...act, name: one_name ? act.name : `${act.name} ${choice}` }] : [];
    if (later) this.#later.push(...acts);
    else await this.#sequence(acts);
  }

  async #branch({ style }: Node, ops: Node[], index: number): Promise<string> {
    // The last delay of a branch that fails is a slow `finally`.
    const deferred = style === "error" && ops.at(-1)?.op === "delay";
    try {
      await this.#sequence(deferred ? ops.slice(0, -1) : ops);
    } catch (error) {
      // A cancellation of the job decides no race.
      if (!(error instanceof StepError) || error.code === "interrupted") throw error;
      if (deferred) await this.#sequence(ops.slice(-1));
      throw new BranchError(index, error);
    }
    return String(index);
  }

  async #race(node: Node): Promise<void> {
    this.report("open", node.name);
    const branches = (node.branches ?? []).map((ops, index) => this.#branch(node, ops, index));
    const first = node.style === "error" ? Promise.all(branches).then(() => "none") : Promise.race(branches);
    await this.#decide(node, await first.catch(branchOf));
    if (node.losers === "join") await Promise.all(branches.map((branch) => branch.catch(branchOf)));
  }

  async #timeout(node: Node): Promise<void> {
    this.report("open", node.name);
    const body = this.#sequence(node.ops).then(() => "ok");
    await this.#decide(node, await Promise.race([body, sleep(node.ms, "timeout")]));
    if (node.losers === "join") await body;
  }

  async #select({ ops = [], rounds = [] }: Node): Promise<string> {
    const futures = ops.map((member) => this.#future(member));
    let winners = "";
    for (const round of rounds) {
      const members = [...futures.entries()].filter(([index]) => round.includes(index));
      winners += (await this.#run.select(Object.fromEntries(members))).key;
    }
    return winners;
  }

  async #version(node: Node): Promise<string> {
    const run = this.#run;
    if (run.handlerVersion) return String(run.handlerVersion);
    // eslint-disable-next-line @typescript-eslint/no-deprecated
    return this.#observe(node, async () => String(await run.version(node.name, 1)));
  }
}

async function handle(run: Run, handler: Handler): Promise<Choices> {
  const main = new FunctionRun(run, handler, token());
  main.report("begin", run.id);
  try {
    const choices = await main.call(handler.ops, handler.cleanup);
    main.report("return", "");
    return choices;
  } catch (error) {
    main.report("return", "", outcomeOf(error));
    throw error;
  }
}

const app = new Holdfast();
app.job("lenient", { checkable: true }, handle);
app.job("strict", { version: 1, checkable: true }, handle);
await app.work({
  concurrency: 1000,
  leaseTtlMs: Number(process.env.SCENARIO_LEASE_MS),
  drainTimeoutMs: Number(process.env.SCENARIO_DRAIN_MS),
});
// Like a program whose connection pools would keep it alive, it does not wait for branches that are still running.
process.exit(0);
