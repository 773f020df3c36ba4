// The TypeScript worker of the command growth. ../growth_system.go describes its protocol.
import { writeSync } from "node:fs";
import { Holdfast, type WorkflowRun } from "holdfast-sdk";

interface Load {
  calls: string;
  items: number;
  limit: number;
  batch: number;
}

/** `process.stdout` is a socket, to which a workflow must not write. */
function report(event: string): void {
  writeSync(1, `${JSON.stringify(event)}\n`);
}

async function call(run: WorkflowRun, load: Load, item: number): Promise<number> {
  switch (load.calls) {
    case "map of children":
      return run.spawn<number>("child", "child", item);
    case "map of signals":
      return run.waitFor<number>(`item ${item}`);
    case "map of timers": {
      const hours = 1 + Math.floor((item % load.limit) / load.batch); // one batch is due in each hour
      await run.sleep("sleep", hours * 3_600_000);
      return item;
    }
    case "loop of signals":
      return run.waitFor<number>("next");
  }
  if (load.calls === "loop of steps" && item % load.batch === 0) await run.waitFor("next");
  return run.step("step", () => item);
}

async function workflow(run: WorkflowRun, load: Load): Promise<number> {
  report("started");
  const items = Array.from({ length: load.items }, (_, item) => item);
  if (load.calls.startsWith("map")) {
    const results = await run.map("items", items, (item) => call(run, load, item), { limit: load.limit });
    return results.reduce((sum, result) => sum + result);
  }
  let sum = 0;
  for (const item of items) sum += await run.scope(String(item), () => call(run, load, item));
  return sum;
}

const [node = "", keep] = process.argv.slice(2);
const app = new Holdfast({ nodes: [node], hooks: [{ attempt: () => ({ end: ({ outcome }) => report(outcome) }) }] });
app.workflow("job", { keepInMemory: keep === "true" }, workflow);
report("ready");
await app.work();
