import assert from "node:assert/strict";
import { test } from "node:test";
import { context, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { tracing } from "holdfast-sdk/otel";
import { eventually, Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
context.setGlobalContextManager(new AsyncLocalStorageContextManager());

test("the spans of workflow code are exported once, and keep their IDs across a suspension", async (t) => {
  // Both of these precede the provider.
  const f = new Fixture(t, [node()], [tracing()]);
  const tracer = trace.getTracer("library");
  const exporter = new InMemorySpanExporter();
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  const job = f.app.workflow(f.kind, (run) =>
    tracer.startActiveSpan("order", async (span) => {
      tracer.startSpan("check").end();
      tracer.startSpan("check").end();
      await run.step("pay", () => tracer.startSpan("query").end());
      await run.waitFor("go");
      await run.step("ship", () => null);
      span.end();
    }),
  );
  const stop = f.work();
  const { id } = await job.submit(null);
  await suspended(f.node, id);
  const suspendedAt = Date.now();
  await f.app.signal(id, "go");
  await job.result(id);
  await stop();

  const spans = exporter.getFinishedSpans();
  const names = new Map(spans.map((span) => [span.spanContext().spanId, span.name.replace(f.kind, "job")]));
  assert.equal(names.size, spans.length);
  const inner = spans.filter(({ name }) => !name.includes(f.kind));
  assert.deepEqual(
    inner.map((span) => [names.get(span.parentSpanContext?.spanId ?? ""), span.name].join(" > ")),
    ["order > check", "order > check", "step pay > query", "order > step pay", "order > step ship", "run job > order"],
  );
  const [seconds = NaN, nanoseconds = NaN] = inner.at(-1)?.startTime ?? [];
  assert.ok(seconds * 1000 + nanoseconds / 1e6 < suspendedAt);
});

test("the spans of a workflow in memory belong to the current attempt", async (t) => {
  const exporter = new InMemorySpanExporter();
  const tracerProvider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
  const f = new Fixture(t, [node()], [tracing({ tracerProvider })]);
  let starts = 0;
  const job = f.app.workflow(f.kind, { keepInMemory: true }, async (run) => {
    starts++;
    await run.step("pad", () => "x".repeat(5000)); // a short journal is not cached
    // This context is the workflow's own, but still has the span of its attempt.
    await context.with(context.active().setValue(Symbol(), true), async () => {
      await run.waitFor("go 1");
      await run.waitFor("go 2");
      tracerProvider.getTracer("library").startSpan("check").end();
      await run.step("ship", () => null);
      void run.spawn("mail", "mail", null, { detached: true });
    });
  });
  const stop = f.work();
  const { id } = await job.submit(null);
  const attempts = () => exporter.getFinishedSpans().filter(({ name }) => name.startsWith("run "));
  for (const count of [1, 2]) {
    await eventually(() => attempts().length === count);
    await f.app.signal(id, `go ${count}`);
  }
  await job.result(id);
  await stop();

  const last = attempts()[2]?.spanContext().spanId;
  const inLast = exporter.getFinishedSpans().filter((span) => span.parentSpanContext?.spanId === last);
  assert.equal(inLast.map(({ name }) => name).join(", "), "check, step ship, submit mail");
  assert.equal(starts, 2);
});
