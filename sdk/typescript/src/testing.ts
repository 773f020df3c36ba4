// Runs real nodes and workers in tests.
import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import { createRequire } from "node:module";
import { join } from "node:path";
import type { Holdfast } from "./worker/app.js";
import { checkApprovers } from "./jobs/prompt.js";
import { CrashTest, type KillOptions } from "./testing/kills.js";
import { realProcess } from "./runtime/realm.js";
import { runReplay } from "./testing/replay-test.js";
import { type AdvanceOptions, SkippingClock, type TimeSpan } from "./testing/time-skipping.js";
import type { WorkerOptions } from "./worker/worker.js";

export type { KillOptions } from "./testing/kills.js";
export type { AdvanceOptions, TimeSpan } from "./testing/time-skipping.js";

export interface TestClusterOptions {
  /** The default is 1. */
  nodes?: number;
  /** The path of `holdfast`. By default it is found in `HOLDFAST_BIN`, the package `holdfast-server`, or `PATH`. */
  binary?: string;
  /** Awaiting a job skips ahead whenever all jobs wait, and {@link TestCluster.advance} works. It needs one node. */
  timeSkipping?: boolean;
  /**
   * Questions may have approvers, and every answer is given under these full names: first the person, such as
   * `oidc/corp/ann`, and then their groups.
   */
  answerAs?: readonly string[];
}

export interface TestCluster {
  /** The URLs of the nodes. */
  readonly nodes: readonly string[];
  /**
   * Connects an application to this cluster, whatever the environment says, and starts its worker. The
   * function that it returns shuts that worker down. Each workflow is replayed once more before it completes,
   * and fails if that differs. It is also replayed after every suspension, even with `keepInMemory`.
   */
  work(app: Holdfast, options?: Omit<WorkerOptions, "signal">): () => Promise<void>;
  /**
   * Skips time. Timers, deadlines, backoffs and schedules fire in order. Before each of them, and at the end, it waits
   * until no job is ready or running.
   */
  advance(by: TimeSpan, options?: AdvanceOptions): Promise<void>;
  /** Returns the time of a cluster that skips time, which is real time plus all that was skipped. */
  now(): Promise<Date>;
  /** Stops the workers and the nodes, and deletes their data. */
  stop(): Promise<void>;
}

/**
 * Runs the application's handler against a recorded job, and rejects unless it fits. `history` is the output of
 * `holdfast job history ID --output json`. No step's function runs, and no cluster is needed, only the binary.
 * Meanwhile, the application's own calls to a cluster fail.
 */
export async function replay(
  app: Holdfast,
  history: string | Uint8Array,
  options: Pick<TestClusterOptions, "binary"> = {},
): Promise<void> {
  await runReplay(options.binary ?? findBinary(), app, history);
}

const maxPortTries = 5;

/** Starts a cluster with `holdfast dev` on free loopback ports, and resolves when it has a leader. */
export async function startCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  const { nodes: count = 1, binary = findBinary() } = options;
  const answerAs = checkApprovers(options.answerAs, "answerAs") ?? [];
  for (let tries = 1; ; tries++) {
    // Nodes need consecutive ports, so port 0 cannot be used. These are below those of outgoing connections.
    const port = randomInt(20_000, 32_000);
    const nodes = Array.from({ length: count }, (_, i) => `http://127.0.0.1:${port + count + i}`);
    const args = ["dev", `--nodes=${count}`, `--base-port=${port}`, `--http-port=${port + count}`];
    if (options.timeSkipping) args.push("--time-skipping");
    args.push(...answerAs.map((name) => `--answer-as=${name}`));
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_")));
    const child = spawn(binary, args, { env, stdio: ["ignore", "pipe", "pipe"] });
    const failure = await ready(child);
    if (failure === undefined)
      return clusterOf(child, nodes, options.timeSkipping ? new SkippingClock(nodes) : undefined);
    if (!failure.includes("in use") || tries === maxPortTries) throw new Error(`cannot start ${binary}: ${failure}`);
  }
}

/**
 * A crash test, which finds the effects that are repeated or lost when a worker dies. It calls `scenario` once plainly,
 * and once for each kill point: just before and just after each of the worker's writes. There the worker is killed,
 * and a second one takes over. Each run has an empty cluster that skips time, to which the application is connected.
 * The scenario resets its fakes, submits jobs, waits for all of them, and asserts on their effects.
 *
 * It rejects with the first kill point that fails. Pass that as `only` to run it alone.
 */
export function runWithKills(
  app: Holdfast,
  scenario: (cluster: TestCluster) => unknown,
  options: KillOptions = {},
): Promise<void> {
  const { answerAs, ...rest } = options;
  return new CrashTest(() => startCluster({ timeSkipping: true, answerAs }), app, scenario, rest).run();
}

function findBinary(): string {
  if (process.env.HOLDFAST_BIN) return process.env.HOLDFAST_BIN;
  // The server is a dependency of the project under test, not of the SDK.
  const load = createRequire(join(process.cwd(), "package.json"));
  try {
    load.resolve("holdfast-server");
  } catch {
    return "holdfast";
  }
  return (load("holdfast-server") as { binary(): string }).binary();
}

/** Resolves with nothing when the nodes are ready, or with the reason why they never will be. */
function ready(child: ChildProcess): Promise<string | undefined> {
  let output = "";
  return new Promise((resolve) => {
    const collect = (chunk: Buffer) => {
      output = (output + chunk.toString()).slice(-65_536);
      if (/^ready: /m.test(output)) resolve(undefined);
    };
    child.stdout?.on("data", collect);
    child.stderr?.on("data", collect);
    child.on("error", (error) =>
      resolve(`${error.message}; install the holdfast-server tarballs, put holdfast in PATH, or set HOLDFAST_BIN`),
    );
    child.on("close", () => resolve(output.trim()));
  });
}

function clusterOf(child: ChildProcess, nodes: string[], clock: SkippingClock | undefined): TestCluster {
  const exited = new Promise((resolve) => child.once("close", resolve));
  const kill = () => child.kill();
  // A test runner that calls process.exit must not leave the nodes running.
  realProcess().once("exit", kill);
  const workers = new Set<() => Promise<void>>();
  const requireClock = () => {
    if (!clock) throw new TypeError("this cluster runs in real time: use startCluster({ timeSkipping: true })");
    return clock;
  };
  return {
    nodes,
    advance: async (by, options) => requireClock().advance(by, options),
    now: async () => requireClock().now(),
    work(app, options) {
      const shutdown = new AbortController();
      app.connect({ nodes, env: {} });
      clock?.declare(app.declaredSchedules);
      // If the worker fails, the unhandled rejection fails the test, which would otherwise wait for ever.
      const worker = app.work({
        ...options,
        drainTimeoutMs: options?.drainTimeoutMs ?? 0,
        signal: shutdown.signal,
        verifies: true,
      });
      const stop = () => {
        workers.delete(stop);
        shutdown.abort();
        return worker;
      };
      workers.add(stop);
      return stop;
    },
    async stop() {
      const results = await Promise.allSettled([...workers].map((stop) => stop()));
      realProcess().off("exit", kill);
      kill();
      await exited;
      for (const result of results) if (result.status === "rejected") throw result.reason;
    },
  };
}
