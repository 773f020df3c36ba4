// The TypeScript worker and client of the sdk workload. main.py does the same in Python.
// Both print one report a line. jepsen/history/sdk.go describes the plans and the reports.
import { createHash, randomBytes } from "node:crypto";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { Holdfast, LockLostError, RetryableError, StepError, type Lock, type Run } from "holdfast-sdk";

interface Plan {
  name: string;
  kind: string;
  acts: Act[];
  repeats: boolean;
  large_input: boolean;
  large_result: boolean;
  budget: boolean;
}

interface StepAct {
  type: "step" | "stream" | "large" | "once";
  limited: boolean;
}

type Act = StepAct | { type: "timer" | "signal" | "question" | "fail" } | { type: "children"; children: Plan[] };

type Input = Plan & { payload: string };

const stream = "out";
// The padding of a large value is this many bytes in hexadecimal, which is just over 1 MiB.
const paddingBytes = 530_000;
const retries = { attempts: 0, backoff: { firstMs: 50, longestMs: 200 } };
const limits = { limitKeys: ["gpu"], estimate: { tokens: 10 } };
const usage = { tokens: 7 };
const budget = { tokens: 1_000_000 };
const locks = ["locks/a", "locks/b"];

const app = new Holdfast({ retryForMs: 600_000 });
let counter = 0;

/** Writes a report. A write to a pipe is synchronous, so a kill cannot lose it. */
function report(type: string, fields: object = {}): void {
  process.stdout.write(`${JSON.stringify({ type, ...fields })}\n`);
}

function pad(id: string, large: boolean): string {
  return large ? `${id} ${randomBytes(paddingBytes).toString("hex")}` : id;
}

function digest(value: string): string {
  const [id = "", padding] = value.split(" ");
  return padding ? `${id} ${value.length} ${createHash("sha256").update(value).digest("hex")}` : id;
}

/** One run of a handler. */
class Attempt {
  readonly #run: Run;
  readonly #plan: Input;

  constructor(run: Run, plan: Input) {
    this.#run = run;
    this.#plan = plan;
  }

  #report(type: string, call: string, value: string, key?: string): void {
    const { id: job, fencingToken: token } = this.#run;
    report(type, { name: this.#plan.name, job, token, call, value: digest(value), key });
  }

  #newId(): string {
    return `${this.#run.fencingToken}.${counter++}`;
  }

  async handle(): Promise<string> {
    this.#report("began", "", this.#plan.payload);
    for (const [index, act] of this.#plan.acts.entries()) {
      await this.#run.stream(stream).write(`<${index}> `);
      await this.#perform(String(index), act);
    }
    const result = pad(this.#newId(), this.#plan.large_result);
    this.#report("returned", "", result);
    return result;
  }

  async #perform(call: string, act: Act): Promise<void> {
    const run = this.#run;
    const receive = (value: string) => this.#report("received", call, value);
    switch (act.type) {
      case "step":
      case "stream":
      case "large":
        return this.#step(call, act).then(receive);
      case "once":
        await this.#step(call, act).catch((error: unknown) => {
          if (!(error instanceof StepError)) throw error;
        });
        return;
      case "timer":
        return run.sleep(call, 300);
      case "signal":
        return run.scope(call, () => run.waitFor<string>("message")).then(receive);
      case "question":
        return run.ask<string>(call, () => undefined, { withinMs: 600_000 }).then(receive);
      case "children":
        return this.#spawn(call, act.children);
      case "fail":
        if (run.attempt === 1) throw new RetryableError("planned");
    }
  }

  #step(call: string, act: StepAct): Promise<string> {
    const options = { ...(act.limited ? limits : {}), once: act.type === "once" };
    return this.#run.step(call, (step) => this.#execute(call, act, step.idempotencyKey), options);
  }

  async #execute(call: string, { type, limited }: StepAct, key: string): Promise<string> {
    const id = this.#newId();
    this.#report("executed", call, id, key);
    if (limited) this.#run.reportUsage(usage);
    for (let piece = 0; piece < 8; piece++) {
      if (type === "stream") await this.#run.stream(stream).write(`${id}:${piece} `);
      await sleep(30);
    }
    if (Math.random() < 0.15) throw new RetryableError("planned");
    const value = pad(id, type === "large");
    this.#report("returned", call, value);
    return value;
  }

  async #spawn(call: string, children: Plan[]): Promise<void> {
    const futures = children.map((child, index) => {
      const input = { ...child, payload: this.#plan.payload };
      return this.#run.spawn(`${call} ${index}`, child.kind, input, { ...retries, labels: { plan: child.name } });
    });
    for (const [index, result] of (await this.#run.all(futures)).entries()) {
      this.#report("received", `${call}/${index}`, result as string);
    }
  }
}

/** Reports each check that passes. One hold in ten is long enough to need renewals. */
async function hold(name: string, lock: Lock, ttlMs: number): Promise<void> {
  const beganMs = Date.now();
  const durationMs = Math.random() < 0.1 ? 1.5 * ttlMs : 200;
  let checkedMs = beganMs;
  while (checkedMs < beganMs + durationMs) {
    await sleep(100);
    // A check follows every sleep, because that after a pause is the likeliest to be wrong.
    checkedMs = Date.now();
    lock.check();
    report("held", { hold: { lock: name, token: lock.fencingToken, began_ms: beganMs, checked_ms: checkedMs } });
  }
}

async function contend(name: string, ttlMs: number): Promise<void> {
  for (;;) {
    try {
      await app.withLock(name, { ttlMs }, (lock) => hold(name, lock, ttlMs));
    } catch (error) {
      if (error instanceof LockLostError) continue;
      report("held", { error: String(error) });
      return;
    }
  }
}

function work(): Promise<void> {
  const handle = (run: Run, plan: Input) => new Attempt(run, plan).handle();
  app.job("strict", { version: 1 }, handle);
  app.job("lenient", handle);
  const leaseTtlMs = Number(process.env.LEASE_TTL_MS);
  for (const name of locks) void contend(name, leaseTtlMs);
  return app.work({ concurrency: 6, leaseTtlMs, drainTimeoutMs: 200, exit: true });
}

async function submit(plan: Plan): Promise<string> {
  const { name } = plan;
  const payload = pad(name, plan.large_input);
  const options = {
    ...retries,
    id: plan.repeats ? name : undefined,
    labels: { plan: name },
    budget: plan.budget ? budget : undefined,
  };
  const send = async () => {
    const { id } = await app.submit(plan.kind, { ...plan, payload }, options);
    report("submitted", { name, job: id, value: digest(payload) });
    return id;
  };
  if (plan.repeats) await send();
  return send();
}

async function follow(plan: Plan, job: string): Promise<void> {
  for await (const { source, text, reset, gap } of app.follow(job, stream)) {
    report("chunk", { name: plan.name, job, chunk: { source, text, reset, gap } });
  }
}

async function awaitQuestion(job: string, name: string): Promise<number> {
  for (;;) {
    const open = (await app.get(job)).questions.find((question) => question.name === name);
    if (open) return open.number;
    await sleep(200);
  }
}

async function sendMessages(plan: Plan, job: string): Promise<void> {
  for (const [index, act] of plan.acts.entries()) {
    const message = `${plan.name}#${index}`;
    const requestIds = plan.repeats ? [message, message] : [undefined];
    if (act.type === "signal") {
      await sleep(Math.random() * 1000);
      for (const requestId of requestIds) await app.signal(job, "message", message, { requestId });
    } else if (act.type === "question") {
      const number = await awaitQuestion(job, String(index));
      for (const requestId of requestIds) await app.answer(job, message, { number, requestId });
    }
  }
}

async function seeThrough(plan: Plan): Promise<void> {
  try {
    const job = await submit(plan);
    await Promise.all([follow(plan, job), sendMessages(plan, job)]);
    report("result", { name: plan.name, job, value: digest((await app.result(job)) as string) });
  } catch (error) {
    report("result", { name: plan.name, error: String(error) });
  }
}

report("ready");
if (process.argv[2] === "worker") {
  await work();
} else {
  for await (const line of createInterface(process.stdin)) void seeThrough(JSON.parse(line) as Plan);
}
