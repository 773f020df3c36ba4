// Runs real nodes and workers in tests.
import { type ChildProcess, spawn } from "node:child_process";
import { randomInt } from "node:crypto";
import type { Holdfast } from "./app.js";
import { realProcess } from "./realm.js";
import type { WorkerOptions } from "./worker.js";

export interface TestClusterOptions {
  /** The default is 1. */
  nodes?: number;
  /** The path of `holdfast`. The default is `HOLDFAST_BIN`, or else the one in `PATH`. */
  binary?: string;
}

export interface TestCluster {
  /** The URLs of the nodes. */
  readonly nodes: readonly string[];
  /**
   * Connects an application to this cluster, whatever the environment says, and starts its worker. The
   * function that it returns shuts that worker down.
   */
  work(app: Holdfast, options?: Omit<WorkerOptions, "signal">): () => Promise<void>;
  /** Stops the workers and the nodes, and deletes their data. */
  stop(): Promise<void>;
}

const maxPortTries = 5;

/** Starts a cluster with `holdfast dev` on free loopback ports, and resolves when it has a leader. */
export async function startCluster(options: TestClusterOptions = {}): Promise<TestCluster> {
  const { nodes: count = 1, binary = process.env.HOLDFAST_BIN || "holdfast" } = options;
  for (let tries = 1; ; tries++) {
    // Nodes need consecutive ports, so port 0 cannot be used. These are below those of outgoing connections.
    const port = randomInt(20_000, 32_000);
    const nodes = Array.from({ length: count }, (_, i) => `http://127.0.0.1:${port + count + i}`);
    const args = ["dev", `--nodes=${count}`, `--base-port=${port}`, `--http-port=${port + count}`];
    const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("HOLDFAST_")));
    const child = spawn(binary, args, { env, stdio: ["ignore", "pipe", "pipe"] });
    const failure = await ready(child);
    if (failure === undefined) return clusterOf(child, nodes);
    if (!failure.includes("in use") || tries === maxPortTries) throw new Error(`cannot start ${binary}: ${failure}`);
  }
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
    child.on("error", (error) => resolve(`${error.message}; put holdfast in PATH, or set HOLDFAST_BIN`));
    child.on("close", () => resolve(output.trim()));
  });
}

function clusterOf(child: ChildProcess, nodes: string[]): TestCluster {
  const exited = new Promise((resolve) => child.once("close", resolve));
  const kill = () => child.kill();
  // A test runner that calls process.exit must not leave the nodes running.
  realProcess().once("exit", kill);
  const workers = new Set<() => Promise<void>>();
  return {
    nodes,
    work(app, options) {
      const shutdown = new AbortController();
      app.connect({ nodes, env: {} });
      // If the worker fails, the unhandled rejection fails the test, which would otherwise wait for ever.
      const worker = app.work({ ...options, drainTimeoutMs: options?.drainTimeoutMs ?? 0, signal: shutdown.signal });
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
