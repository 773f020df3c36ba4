// Compares the CPU time of a plain job's worker and of a workflow's, for replaying sequential steps and for an await
// outside any job. Its arguments are numbers of steps. It starts a node from HOLDFAST_BIN.
import { type ChildProcess, fork } from "node:child_process";
import { once } from "node:events";
import { Holdfast, type Run } from "holdfast-sdk";
import { startCluster } from "holdfast-sdk/testing";

const rounds = 15;
const awaits = 1_000_000;
const sorts = ["job", "workflow"];

// The workers. Each has a process of its own, because both engines install hooks in theirs.

let usage = process.cpuUsage();

/** Sends the milliseconds that all threads have used since the previous report. */
function reportCpu(): void {
  const { user, system } = process.cpuUsage(usage);
  usage = process.cpuUsage();
  process.send?.((user + system) / 1000);
}

async function handler(run: Run, steps: number): Promise<void> {
  for (let number = 0; number < steps; number++) await run.step(`step ${number}`, () => 2 * number);
  for (let round = 0; round <= rounds; round++) await run.scope(`round ${round}`, () => run.waitFor("replay"));
}

async function timeAwaits(): Promise<void> {
  usage = process.cpuUsage();
  for (let number = 0; number < awaits; number++) await Promise.resolve(number);
  reportCpu();
}

async function serve(sort: string, nodes: string[]): Promise<void> {
  process.on("message", () => void timeAwaits());
  process.on("disconnect", () => process.exit());
  const app = new Holdfast({ nodes, env: {}, hooks: [{ attempt: () => ({ end: reportCpu }) }] });
  if (sort === "client") return;
  if (sort === "job") app.job(sort, { version: 1 }, handler);
  else app.workflow(sort, handler);
  await app.work();
}

// The driver.

interface Subject {
  sort: string;
  child: ChildProcess;
}

type Trigger = (subject: Subject) => unknown;

async function measure(subject: Subject, trigger: Trigger): Promise<number> {
  const report = once(subject.child, "message");
  await trigger(subject);
  const [ms] = (await report) as [number];
  return ms;
}

/** The rounds alternate, so that other load on the machine affects all subjects alike. */
async function compare(what: string, subjects: Subject[], trigger: Trigger): Promise<void> {
  const samples = new Map(subjects.map((subject) => [subject, [] as number[]]));
  for (let round = 0; round < rounds; round++) {
    for (const [subject, times] of samples) times.push(await measure(subject, trigger));
  }
  for (const [{ sort }, times] of samples) {
    times.sort((a, b) => a - b);
    const median = times[Math.floor(rounds / 2)] ?? NaN;
    console.log(`${what}, ${sort}: ${median.toFixed(0)} ms`);
  }
}

async function main(sizes: number[]): Promise<void> {
  const cluster = await startCluster();
  const app = new Holdfast({ nodes: cluster.nodes, env: {} });
  const start = (sort: string) => ({ sort, child: fork(new URL(import.meta.url), [sort, ...cluster.nodes]) });
  const workers = sorts.map(start);
  const subjects = [start("client"), ...workers];
  try {
    for (const steps of sizes) {
      const submit: Trigger = ({ sort }) => app.submit(sort, steps, { id: `${sort}-${steps}` });
      await Promise.all(workers.map((worker) => measure(worker, submit)));
      await compare(`${steps} steps`, workers, ({ sort }) => app.signal(`${sort}-${steps}`, "replay", true));
    }
    await compare(`${awaits} awaits`, subjects, ({ child }) => child.send("await"));
  } finally {
    for (const { child } of subjects) child.disconnect();
    await cluster.stop();
  }
}

const args = process.argv.slice(2);
if (process.send) await serve(args[0] ?? "", args.slice(1));
else await main(args.length > 0 ? args.map(Number) : [1000, 10_000]);
