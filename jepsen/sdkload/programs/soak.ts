// The TypeScript worker of the soak test. jepsen/internal/soak/worker.go does the same in Go.
import { once } from "node:events";
import { Session } from "node:inspector";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import type { Worker } from "node:worker_threads";
import { Holdfast } from "holdfast-sdk";
import pg from "pg";

const retries = { attempts: 0, backoff: { firstMs: 100, longestMs: 1000 } };

const app = new Holdfast();
const pool = new pg.Pool({ connectionString: process.env.DATABASE_URL });
// A job's next worker terminates the connection of a paused one, which would otherwise end the process.
pool.on("error", (error) => console.error(error));
const leaked: Buffer[] = [];

const uppercase = app.job("uppercase", { version: 1 }, (run, words: string) =>
  run.step("convert", async () => {
    await sleep(300); // so that faults find steps in flight
    return words.toUpperCase();
  }),
);

app.workflow("order-typescript", async (run, id: string) => {
  let words = await run.step("announce", async () => {
    if (process.env.PLANT_LEAK === "true") leaked.push(Buffer.alloc(2 << 20));
    await run.stream("out").write(id);
    return id;
  });
  for (const name of ["first", "second"]) {
    const word = await run.scope(name, () => run.waitFor<string>("word"));
    words += ` ${word}`;
  }
  await run.sleep("rest", 100);
  const result = await run.spawn("child", uppercase, words, retries);
  return run.sqlStep("save", pool, async (tx) => {
    await tx.query("INSERT INTO effects VALUES ($1, $2)", [id, result]);
    return result;
  });
});

interface Usage {
  heap: number;
  resources: number;
}

/** Measures the calling thread. Its source also runs in the SDK's thread, so it may use only globals. */
function measureThread(): Usage {
  if (!globalThis.gc) throw new Error("run node with --expose-gc");
  // The second collection waits until the buffers that the first has found are freed.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, external } = process.memoryUsage();
  return { heap: heapUsed + external, resources: process.getActiveResourcesInfo().length };
}

function printMeasures(main: Usage, sdk: Usage): void {
  const measures = { "live heap": main.heap + sdk.heap, "active resources": main.resources + sdk.resources };
  process.stdout.write(`${JSON.stringify(measures)}\n`);
}

/** The SDK holds its leases and connections in a thread with its own heap, which only the inspector can reach. */
async function serveMeasures(): Promise<void> {
  const inspector = new Session();
  inspector.connect();
  const online = once(process, "worker").then(([worker]) => once(worker as Worker, "online"));
  const attached = once(inspector, "NodeWorker.attachedToWorker");
  inspector.post("NodeWorker.enable", { waitForDebuggerOnStart: false });
  const [thread] = (await attached) as [{ params: { sessionId: string } }];
  await online;
  const params = { expression: `(${measureThread.toString()})()`, returnByValue: true };
  const message = JSON.stringify({ id: 1, method: "Runtime.evaluate", params });

  inspector.on("NodeWorker.receivedMessageFromWorker", (event) => {
    const response = JSON.parse(event.params.message) as { result: { result: { value: Usage } } };
    printMeasures(measureThread(), response.result.result.value);
  });
  createInterface(process.stdin).on("line", () => {
    inspector.post("NodeWorker.sendMessageToWorker", { sessionId: thread.params.sessionId, message });
  });
}

void serveMeasures();
await app.work({ concurrency: 4, leaseTtlMs: Number(process.env.LEASE_TTL_MS), exit: true });
