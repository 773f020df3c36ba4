import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { context, createTraceState, ROOT_CONTEXT, SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";
import { AsyncLocalStorageContextManager } from "@opentelemetry/context-async-hooks";
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from "@opentelemetry/sdk-trace";
import { PermanentError, RetryableError } from "holdfast-sdk";
import { tracing } from "holdfast-sdk/otel";
import { Fixture, sharedNode, suspended } from "./helpers.js";

const node = sharedNode();
context.setGlobalContextManager(new AsyncLocalStorageContextManager());

function traced(t: TestContext) {
  const exporter = new InMemorySpanExporter();
  const tracerProvider = new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] });
  const f = new Fixture(t, [node()], [tracing({ tracerProvider })]);
  const spans = () => exporter.getFinishedSpans();
  /** Describes each span by its ancestors, outcome and error. */
  const tree = () => {
    const pathOf = (id?: string): string[] => {
      const span = spans().find((each) => each.spanContext().spanId === id);
      return span ? [...pathOf(span.parentSpanContext?.spanId), span.name.replace(f.kind, "job")] : [];
    };
    return spans().map((span) => {
      const { "holdfast.outcome": outcome, "error.type": code } = span.attributes;
      assert.equal(span.status.code === SpanStatusCode.ERROR, code !== undefined);
      return [pathOf(span.spanContext().spanId).join(" > "), outcome, code].filter(Boolean).join(": ");
    });
  };
  return { f, tracer: tracerProvider.getTracer("test"), spans, tree };
}

test("a trace goes from the submitter through attempts and steps to a child", async (t) => {
  const { f, tracer, spans, tree } = traced(t);
  const child = f.app.job(`${f.kind}2`, () => Promise.reject(new PermanentError("broken", "secret")));
  let runs = 0;
  const job = f.app.job(f.kind, async (run) => {
    const flaky = () => {
      if (runs++ === 0) throw new RetryableError("busy", "secret", { afterMs: 1 });
      tracer.startSpan("query").end();
    };
    await run.step("flaky", flaky);
    await run.step("outer", () => run.waitFor("go"));
    await run.spawn("child", child, "secret");
  });
  const stop = tracer.startActiveSpan("startup", () => f.work());
  const remote = {
    traceId: "1".repeat(32),
    spanId: "2".repeat(16),
    traceFlags: 1,
    // eslint-disable-next-line @typescript-eslint/no-deprecated -- as in the SDK
    traceState: createTraceState("a=b"),
  };
  const { id } = await context.with(trace.setSpanContext(ROOT_CONTEXT, remote), () => job.submit("secret"));
  await suspended(node(), id);
  await f.app.signal(id, "go");
  await f.app.wait(id);
  await stop();

  const run = "submit job > run job";
  // Whether the job is also suspended for its child depends on timing.
  const others = tree().filter((line) => line !== `${run}: waiting`);
  assert.ok(others.length < spans().length);
  assert.deepEqual(others.sort(), [
    "submit job",
    `${run} > step flaky > query`,
    `${run} > step flaky: completed`,
    `${run} > step flaky: retried: busy`,
    `${run} > step outer: completed`,
    `${run} > step outer: waiting`,
    `${run} > submit job2`,
    `${run} > submit job2 > run job2: failed: broken`,
    `${run}: failed: broken`,
  ]);
  for (const span of spans()) {
    const { traceId, traceState } = span.spanContext();
    assert.deepEqual([traceId, traceState?.serialize()], [remote.traceId, "a=b"]);
    assert.doesNotMatch(JSON.stringify([span.attributes, span.events, span.status]), /secret/);
    if (span.kind !== SpanKind.INTERNAL) assert.match(String(span.attributes["messaging.message.id"]), /^test-/);
  }
});

test("a job without room for the label starts its own trace, and a repeat is the same job", async (t) => {
  const { f, tracer, tree } = traced(t);
  const child = f.app.job(`${f.kind}2`, (run) => run.labels);
  const job = f.app.job(f.kind, (run) => run.spawn("child", child, null));
  const labels = Object.fromEntries(Array.from({ length: 16 }, (_, i) => [`l${i}`, "x"]));
  const stop = tracer.startActiveSpan("startup", (span) => (span.end(), f.work()));
  assert.deepEqual(await job.result((await job.submit(null, { labels })).id), labels);
  await stop();
  assert.ok(tree().includes("run job: completed"));
  const first = await job.submit(null, { labels: { traceparent: `00-${"3".repeat(32)}-${"4".repeat(16)}-01` } });
  assert.match(first.labels.traceparent ?? "", /^00-3{32}-(?!4{16})/);
  assert.deepEqual((await job.submit(null, { id: first.id })).labels, first.labels);
  await assert.rejects(job.submit("other", { id: first.id }));
  assert.equal(tree().at(-1), "submit job: AlreadyExists");
});

test("a hook that throws changes nothing", async (t) => {
  const broken = () => assert.fail("broken hook");
  const f = new Fixture(
    t,
    [node()],
    [{ submit: broken, attempt: () => ({ around: broken }), step: () => ({ end: broken }) }],
  );
  const job = f.app.job(f.kind, (run) => run.step("s", () => run.attempt));
  f.work();
  assert.equal(await job.result((await job.submit(null)).id), 1);
  assert.deepEqual(f.warnings, Array(3).fill("a hook failed"));
});
