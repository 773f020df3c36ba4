// The TypeScript worker of the soak test. jepsen/internal/soak/worker.go does the same in Go.
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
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

function printMeasures(): void {
  if (!globalThis.gc) throw new Error("run node with --expose-gc");
  // The second collection waits until the buffers that the first has found are freed.
  globalThis.gc();
  globalThis.gc();
  const { heapUsed, external } = process.memoryUsage();
  const measures = { "live heap": heapUsed + external, "active resources": process.getActiveResourcesInfo().length };
  process.stdout.write(`${JSON.stringify(measures)}\n`);
}

createInterface(process.stdin).on("line", printMeasures);
await app.work({ concurrency: 4, leaseTtlMs: Number(process.env.LEASE_TTL_MS), exit: true });
