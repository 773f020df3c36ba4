import assert from "node:assert/strict";
import { test } from "node:test";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { Holdfast, type Hooks, JobFailedError, PermanentError, quietInReplay } from "holdfast-sdk";
import { tracing } from "holdfast-sdk/otel";
import { work } from "./support.js";
import { suspended } from "./waiting.js";

const app = new Holdfast();

const log = quietInReplay(console); // or another logger, such as pino's

const approve = app.job("approve", { version: 1 }, (run, order: string) => {
  log.info(`${order} needs an approval`); // logged once
  return run.waitFor<boolean>("approve");
});

const importFiles = app.job("import", async (run, files: string[]) => {
  for (let done = 1; done <= files.length; done++) {
    await run.progress({ done, total: files.length });
  }
});

const welcome = app.job("welcome", (_run, customer: string) => {
  throw new PermanentError("no_such_customer", customer);
});

work(app);

test("list", async (t) => {
  const printed = t.mock.method(console, "log", () => undefined);
  const failed = await welcome.submit("ann");
  await assert.rejects(app.result(failed.id), JobFailedError);
  for await (const job of app.jobs({ state: "failed", code: "no_such_customer" })) {
    console.log(job.id);
  }
  assert.ok(printed.mock.calls.some((call) => call.arguments[0] === failed.id));
});

test("progress", async () => {
  const job = await importFiles.submit(["a.csv", "b.csv"]);
  await app.result(job.id);
  const { progress } = await app.get(job.id);
  assert.deepEqual(progress, { done: 2, total: 2 });
});

test("logger", async (t) => {
  const lines: string[] = [];
  t.mock.method(console, "info", (line: string) => lines.push(line));
  const job = await approve.submit("tea");
  await suspended(app, job.id);
  await app.signal(job.id, "approve", true);
  assert.equal(await approve.result(job.id), true);
  assert.deepEqual(lines, ["tea needs an approval"]);
});

async function runOrder(app: Holdfast): Promise<void> {
  const order = app.job("order", { version: 1 }, (run, total: number) => run.step("charge", () => `paid ${total}`));
  const shutdown = new AbortController();
  const worker = app.work({ signal: shutdown.signal });
  try {
    await order.result((await order.submit(20)).id);
  } finally {
    shutdown.abort();
    await worker;
  }
}

test("tracing", async () => {
  const exporter = new InMemorySpanExporter();
  const tracerProvider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
  // region tracing
  const app = new Holdfast({ hooks: [tracing({ tracerProvider })] }); // from holdfast-sdk/otel
  // endregion
  await runOrder(app);
  const names = exporter.getFinishedSpans().map((span) => span.name);
  assert.deepEqual(names.sort(), ["run order", "step charge", "submit order"]);
});

test("hooks", async () => {
  const outcomes: string[] = [];
  const record = (step: string, outcome: string) => void outcomes.push(`${step} ${outcome}`);
  const metrics: Hooks = {
    step: (_run, name) => ({ end: ({ outcome }) => record(name, outcome) }),
  };
  const app = new Holdfast({ hooks: [metrics] });
  await runOrder(app);
  assert.deepEqual(outcomes, ["charge completed"]);
});
