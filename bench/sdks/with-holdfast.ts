// Runs the benchmark's loads on the TypeScript SDK. Its argument is the nodes' HTTP addresses, and
// ../sdks_process.go describes the protocol.
import { createInterface } from "node:readline";
import { Holdfast, type Run } from "holdfast-sdk";

interface Request {
  prefix: string;
  handlers: number;
  prefetch: boolean;
  jobs: number;
  callers: number;
  steps: number;
  seconds: number;
}

class Report {
  executions: [number, number][] = [];
  results: [number, number][] = [];
  returned_ms: number[] = [];
  latencies_ms: number[] = [];
  took_ms = 0;
}

const concurrently = (count: number, task: () => Promise<void>) => Promise.all(Array.from({ length: count }, task));

async function measure(request: Request): Promise<Report> {
  const report = new Report();
  const stop = new AbortController();
  const app = new Holdfast({ nodes: process.argv[2]?.split(",") });
  const work = () => app.work({ concurrency: request.handlers, prefetch: request.prefetch, signal: stop.signal });
  const idOf = (number: number) => `${request.prefix}${number}`;

  const definition = app.job("typescript", async (run: Run, number: number) => {
    report.executions.push([number, 0]);
    let total = number;
    for (let step = 1; step <= request.steps; step++) {
      total = await run.step(`step-${step}`, () => {
        report.executions.push([number, step]);
        return total + step;
      });
    }
    if (report.returned_ms.push(performance.now()) === request.jobs) stop.abort();
    return total;
  });

  async function drain(): Promise<void> {
    const numbers = Array.from({ length: request.jobs }, (_, index) => index + 1);
    await definition.submitMany(numbers.map((number) => ({ input: number, id: idOf(number) })));
    await work();
    const unread = numbers.values();
    await concurrently(16, async () => {
      for (const number of unread) report.results.push([number, await definition.result(idOf(number))]);
    });
  }

  async function call(number: number): Promise<number> {
    const begin = performance.now();
    const job = await definition.submit(number, { id: idOf(number) });
    report.results.push([number, await definition.result(job.id)]);
    return performance.now() - begin;
  }

  async function callRepeatedly(): Promise<void> {
    let runs = 0;
    await call(++runs); // not timed, because it waits for the worker to start
    const begin = performance.now();
    await concurrently(request.callers, async () => {
      do report.latencies_ms.push(await call(++runs));
      while (performance.now() - begin < request.seconds * 1000);
    });
    report.took_ms = performance.now() - begin;
    stop.abort();
  }

  await (request.jobs > 0 ? drain() : Promise.all([work(), callRepeatedly()]));
  return report;
}

console.log(JSON.stringify(`Node.js ${process.versions.node}`));
for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await measure(JSON.parse(line) as Request)));
}
