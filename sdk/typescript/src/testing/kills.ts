// Runs a crash test: once plainly, and once for each kill point.
import { clearTimeout, setTimeout } from "../runtime/real-timers.js";
import { resolveConnection } from "../transport/connection.js";
import { Transport } from "../transport/transport.js";
import { describe } from "../values/failure.js";
import type { Holdfast } from "../worker/app.js";
import type { WorkerOptions } from "../worker/worker.js";
import { KillInjector } from "./kill-injector.js";

export interface KillOptions extends Omit<WorkerOptions, "signal" | "exit"> {
  /** As for `startCluster`. */
  answerAs?: readonly string[];
  /** Runs only this kill point. */
  only?: string;
  /** How long one run of the scenario may take in real time. The default is 20 seconds. */
  timeoutMs?: number;
}

interface Cluster {
  readonly nodes: readonly string[];
  stop(): Promise<void>;
}

const maxPoints = 400;
const defaultTimeoutMs = 20_000;

/** @internal */
export class CrashTest<C extends Cluster> {
  readonly #newCluster: () => Promise<C>;
  readonly #app: Holdfast;
  readonly #scenario: (cluster: C) => unknown;
  readonly #options: KillOptions;
  #cluster: C | undefined;

  constructor(newCluster: () => Promise<C>, app: Holdfast, scenario: (cluster: C) => unknown, options: KillOptions) {
    this.#newCluster = newCluster;
    this.#app = app;
    this.#scenario = scenario;
    this.#options = options;
  }

  async run(): Promise<void> {
    const { only } = this.#options;
    try {
      for (const point of only === undefined ? await this.#findPoints() : [only]) await this.#check(point);
    } finally {
      await this.#cluster?.stop();
    }
  }

  async #findPoints(): Promise<Set<string>> {
    const { points } = await this.#try(undefined);
    if (points.size === 0) throw new Error("the worker made no writes: submit a job, and wait for its result");
    if (points.size > maxPoints) {
      throw new Error(`the test has ${points.size} kill points, and can have ${maxPoints}: submit fewer jobs`);
    }
    return points;
  }

  async #check(point: string): Promise<void> {
    const quoted = JSON.stringify(point);
    const { death } = await this.#try(point).catch((cause: unknown) => {
      const problem = `the test fails if the worker is killed ${point}: ${describe(cause)}`;
      throw new Error(`${problem}\nTo rerun this kill point, pass { only: ${quoted} }`, { cause });
    });
    if (death) return;
    const advice = "make the same writes in every run, and wait for every job";
    throw new Error(`the worker did not reach the kill point ${quoted}: ${advice}`);
  }

  async #try(point: string | undefined): Promise<KillInjector> {
    const cluster = (this.#cluster ??= await this.#newCluster());
    const node = new Transport(resolveConnection({ nodes: cluster.nodes, env: {} }, console), console);
    const over = new AbortController();
    const first = await this.#startWorker(node, point, over.signal);
    const workers = first.exited.then(async () => {
      if (!over.signal.aborted) await (await this.#startWorker(node, undefined, over.signal)).exited;
    });
    try {
      await this.#runScenario(cluster, workers);
    } finally {
      over.abort();
      await workers;
    }
    if (!(await empty(node))) {
      this.#cluster = undefined;
      await cluster.stop();
    }
    return first.injector;
  }

  /** Without a limit of its own, the test runner's timeout would not name the kill point. */
  async #runScenario(cluster: C, workers: Promise<void>): Promise<void> {
    const { timeoutMs = defaultTimeoutMs } = this.#options;
    const scenario = this.#scenario(cluster);
    let timer: NodeJS.Timeout | undefined;
    const timeout = new Promise((_, reject) => {
      timer = setTimeout(reject, timeoutMs, new Error(`the scenario did not finish within ${timeoutMs} ms`));
    });
    try {
      await Promise.race([scenario, timeout, workers]);
    } finally {
      clearTimeout(timer);
    }
  }

  async #startWorker(node: Transport, point: string | undefined, over: AbortSignal) {
    const shutdown = new AbortController();
    const stop = () => shutdown.abort();
    over.addEventListener("abort", stop);
    const injector = new KillInjector(node, point, stop);
    this.#app.connect({ nodes: [await injector.listen()], env: {} });
    const working = this.#app.work({ drainTimeoutMs: 0, ...this.#options, signal: shutdown.signal, verifies: true });
    // The calls that the test and the handlers make on the application must not die with the worker.
    this.#app.connect({ nodes: node.connection.nodes, env: {} });
    return { injector, exited: working.finally(() => injector.close()) };
  }
}

/** Deletes the finished jobs. Returns false if anything remains that the next run could see. */
async function empty(node: Transport): Promise<boolean> {
  await node.call("PruneProcesses", { cutoff_epoch_ms: Number.MAX_SAFE_INTEGER });
  const { records } = await node.call<{ records: unknown[] }>("ListProcesses", { filter: { status: "any" } });
  const { limits } = await node.call<{ limits: unknown[] }>("ListLimits", {});
  const { schedules } = await node.call<{ schedules: unknown[] }>("ListSchedules", {});
  return records.length + limits.length + schedules.length === 0;
}
