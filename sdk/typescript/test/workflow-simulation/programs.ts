// Generates workflows from seeds, and interprets them. It uses only the public API.
// A program may complete or fail, but it always ends if it keeps getting signals.
import pLimit from "p-limit";
import { Random, range } from "./random.js";
import { type Calls, collect, type Options, type Started, type StepKind, tolerate } from "./world.js";

type Kind = Exclude<keyof Interpreter, "execute">;

const steps: Kind[] = ["step", "step", "risky", "risky", "risky", "sql", "sql", "once", "limited"];
const otherSteps: Kind[] = ["locked", "locked", "timedStep", "abortedStep"];
const waits: Kind[] = ["sleep", "signal", "timedSignal", "question", "child", "spawn"];
const groups: Kind[] = ["select", "join", "settle", "signalRace", "signalOrSuccess"];
const ticks: Kind[] = ["nextTick", "microtask", "webStream"];
const leaves = [...steps, ...steps, ...otherSteps, ...waits, ...groups, ...ticks];
const parallel: Kind[] = ["all", "allSettled", "abortableAll", "race", "abortableRace", "any", "limiter", "map", "map"];
const cleanups: Kind[] = ["cleanup", "undo", "shielded"];
const blocks: Kind[] = ["scope", "branch", "fallback", "timeout", "handledTimeout", "stop", "abandon", ...cleanups];
/** A worker waits for the first two in memory, and suspends the job for the others. */
const delays = [20, 100, 300, 1000];

interface Statement {
  kind: Kind;
  number: number;
  ms: number;
  /** Its errors are ignored. */
  tolerant: boolean;
  parts: Statement[];
}

export interface Program {
  body: Statement;
  /** Calls are named by a shared counter and get all results so far, so every race matters. */
  shares: boolean;
}

export function generate(seed: number, depth = 3): Program {
  const random = new Random(seed);
  const tolerance = random.choice([0, 0.2, 0.7]);
  let count = 0;
  const statement = (level: number): Statement => {
    const number = count++;
    const isLeaf = level === depth || random.chance(0.35 * level);
    const kind = random.choice(isLeaf ? leaves : [...parallel, ...blocks]);
    const width = parallel.includes(kind) ? random.choice([2, 2, 3]) : 2;
    const parts = isLeaf ? [] : range(0, width).map(() => statement(level + 1));
    return { kind, number, ms: random.choice(delays), tolerant: random.chance(tolerance), parts };
  };
  return { body: statement(0), shares: random.chance(0.5) };
}

export function describeProgram({ body, shares }: Program): string {
  const describe = ({ kind, number, tolerant, parts }: Statement): string =>
    `${kind} ${number}${tolerant ? "?" : ""}${parts.length > 0 ? `(${parts.map(describe).join(", ")})` : ""}`;
  return `${describe(body)}${shares ? " with shared variables" : ""}`;
}

/** Returns the results of the calls, in the order in which the workflow got them. */
export async function interpret({ body, shares }: Program, calls: Calls): Promise<number[]> {
  const variables: Variables = { shares, results: [], counter: 0, lock: pLimit(1) };
  await new Interpreter(body, calls, variables).execute();
  return [...variables.results];
}

/** Lets a branch or child lose a race at once, so that it is no missing `await`. */
function leave(branch: PromiseLike<unknown>): void {
  void Promise.race([Promise.resolve(), branch]);
}

interface Variables {
  readonly shares: boolean;
  readonly results: number[];
  readonly lock: ReturnType<typeof pLimit>;
  counter: number;
}

/** Runs one statement. It has a method for each kind. */
class Interpreter {
  readonly #statement: Statement;
  readonly #calls: Calls;
  readonly #variables: Variables;
  readonly #ms: number;
  /** Chooses between two variants of a kind. */
  readonly #isOdd: boolean;

  constructor(statement: Statement, calls: Calls, variables: Variables) {
    this.#statement = statement;
    this.#calls = calls;
    this.#variables = variables;
    this.#ms = statement.ms;
    this.#isOdd = statement.number % 2 === 1;
  }

  async execute(): Promise<void> {
    try {
      await this[this.#statement.kind]();
    } catch (error) {
      if (!this.#statement.tolerant) throw error;
      tolerate(error);
    }
  }

  #part(index: number, calls = this.#calls): Promise<void> {
    return new Interpreter(this.#statement.parts[index] as Statement, calls, this.#variables).execute();
  }

  #startParts(): Promise<void>[] {
    return this.#statement.parts.map((_, index) => this.#part(index));
  }

  async #sequence(calls = this.#calls): Promise<void> {
    await this.#part(0, calls);
    await this.#part(1, calls);
  }

  #name(word: string): string {
    return `${word} ${this.#variables.shares ? this.#variables.counter++ : this.#statement.number}`;
  }

  #argument(): number[] {
    return this.#variables.shares ? [...this.#variables.results] : [];
  }

  async #keep(outcome: Promise<number | undefined>): Promise<number> {
    const result = (await outcome) ?? 0;
    this.#variables.results.push(result);
    return result;
  }

  // Steps.

  step(kind: StepKind = "step", more: Options = {}) {
    const options = { kind, attempts: 2, backoff: { firstMs: this.#ms }, ...more };
    return this.#keep(this.#calls.step(this.#name(kind), this.#argument(), options));
  }

  risky() {
    return this.step("risky");
  }

  sql() {
    return this.step("sql");
  }

  once() {
    return this.step("once");
  }

  limited() {
    return this.step("limited");
  }

  locked() {
    return this.#variables.lock(() => this.risky());
  }

  timedStep() {
    return this.step(this.#isOdd ? "sql" : "limited", { timeoutMs: this.#ms });
  }

  abortedStep() {
    return this.#abortAfter(this.step(), (signal) => this.step(this.#isOdd ? "sql" : "once", { signal }));
  }

  async #abortAfter(trigger: Promise<unknown>, fn: (signal: AbortSignal) => Promise<unknown>): Promise<void> {
    const controller = new AbortController();
    leave(trigger.catch(tolerate).then(() => controller.abort()));
    try {
      await fn(controller.signal);
    } catch (error) {
      if (!controller.signal.aborted) throw error;
      tolerate(error);
    }
  }

  // Steps after native waits that end within their turn.

  async nextTick() {
    await new Promise((resolve) => process.nextTick(resolve));
    await this.step();
  }

  async microtask() {
    await new Promise<void>((resolve) => queueMicrotask(resolve));
    await this.step();
  }

  async webStream() {
    const source = new ReadableStream<number>({
      start: async (controller) => {
        controller.enqueue(await this.risky());
        controller.close();
      },
    });
    const sink = new WritableStream<number>({
      write: async () => {
        await this.step();
      },
    });
    await source.pipeThrough(new TransformStream<number, number>()).pipeTo(sink);
  }

  // Waits.

  sleep() {
    return this.#calls.sleep(this.#name("timer"), this.#ms);
  }

  signal(timeoutMs?: number) {
    return this.#keep(this.#calls.waitFor(this.#name("signal"), timeoutMs).read());
  }

  timedSignal() {
    return this.signal(this.#ms);
  }

  question() {
    return this.#keep(this.#calls.ask(this.#name("question"), 3 * this.#ms));
  }

  spawn() {
    leave(this.#startChild().future);
  }

  #startChild(): Started {
    return this.#calls.spawn(this.#name("child"), this.#argument());
  }

  child() {
    return this.#keep(this.#startChild().read());
  }

  #futures(): Started[] {
    return [
      this.#calls.onSignal(this.#name("signal")),
      this.#calls.timer(this.#name("timer"), this.#ms),
      this.#startChild(),
    ];
  }

  async select() {
    const members = this.#futures();
    while (members.length > (this.#isOdd ? 1 : 2)) {
      const race = this.#calls.run.select(Object.fromEntries(members.map(({ future }, i) => [i, future])));
      const { key } = await this.#calls.racing(members, race);
      for (const winner of members.splice(Number(key), 1)) await this.#keep(winner.read());
    }
  }

  async join() {
    const members = this.#futures();
    await this.#calls.run.all(members.map(({ future }) => future));
    for (const member of members) await this.#keep(member.read());
  }

  async settle() {
    const members = [this.#calls.onSignal(this.#name("second signal")), ...this.#futures()];
    await this.#calls.run.allSettled(members.map(({ future }) => future));
    for (const member of members) await this.#keep(member.read()).catch(tolerate);
  }

  /** A wait that has lost takes no signal during the step, but may be awaited again after it. */
  async signalRace() {
    const wait = this.#calls.waitFor(this.#name("signal"), this.#isOdd ? 2 * this.#ms : undefined);
    const hasWon = await Promise.race([wait.future, this.#calls.timer(this.#name("timer"), this.#ms).future]);
    if (!hasWon) await this.step();
    if (hasWon || this.#isOdd) await this.#keep(wait.read());
  }

  async signalOrSuccess() {
    const wait = this.#calls.onSignal(this.#name("signal"));
    const race = Promise.any([wait.future, this.risky().then(() => false)]);
    if (await this.#calls.racing([wait], race)) await this.#keep(wait.read());
  }

  // Parts that run in parallel.

  all() {
    return Promise.all(this.#startParts());
  }

  allSettled() {
    return collect(this.#startParts());
  }

  race() {
    return Promise.race(this.#startParts());
  }

  any() {
    return Promise.any(this.#startParts());
  }

  abortableAll() {
    return this.#calls.run.abortable(() => this.all());
  }

  abortableRace() {
    return this.#calls.run.abortable(() => this.race());
  }

  limiter() {
    const { parts } = this.#statement;
    const limit = pLimit(parts.length - 1);
    return collect(parts.map((_, index) => limit(() => this.#part(index))));
  }

  map() {
    const indexes = [...this.#statement.parts.keys()];
    const limit = this.#ms < 200 ? 1 : 2;
    return this.#calls.map(this.#name("map"), indexes, limit, (calls, index) => this.#part(index, calls));
  }

  // Blocks with two parts.

  scope() {
    return this.#calls.scope(this.#name("scope"), (calls) => this.#sequence(calls));
  }

  async branch() {
    await this.#part((await this.step()) % 2);
  }

  async fallback() {
    try {
      await this.#part(0);
    } catch (error) {
      tolerate(error);
      await this.#part(1);
    }
  }

  timeout() {
    return this.#calls.timeout(this.#name("timeout"), this.#ms, () => this.#sequence());
  }

  async handledTimeout() {
    try {
      await this.#calls.timeout(this.#name("timeout"), this.#ms, () => this.#part(0));
    } catch (error) {
      if ((error as Error).name !== "TimeoutError") throw error;
    }
    await this.#part(1);
  }

  /** As with a Stop button, the first part is aborted, and the second saves the work. */
  async stop() {
    const trigger = this.#isOdd ? this.sleep() : this.signal();
    await this.#abortAfter(trigger, (signal) => this.#calls.run.abortable(() => this.#part(0), { signal }));
    await this.#part(1);
  }

  abandon() {
    leave(this.#part(0));
    return this.#part(1);
  }

  async cleanup() {
    try {
      await this.#sequence();
    } finally {
      await this.#release();
    }
  }

  async undo() {
    try {
      await this.#sequence();
    } catch (error) {
      await this.#release();
      throw error;
    }
  }

  shielded() {
    return this.#calls.cleanup(this.#name("cleanup"), () => this.#sequence());
  }

  #release(): Promise<void> {
    return this.#calls.cleanup(this.#name("cleanup"), async () => {
      await this.step();
      await this.step(this.#isOdd ? "sql" : "risky");
    });
  }
}
