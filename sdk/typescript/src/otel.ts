// Tracing with OpenTelemetry. No other module imports this one, so its dependency is optional.
import * as otel from "@opentelemetry/api";
import { HoldfastError } from "./values/errors.js";
import type { Hooks } from "./client/hooks.js";
import type { Observer } from "./jobs/observation.js";
import { idempotencyKey } from "./jobs/path.js";
import { guard } from "./workflow/loop.js";
import { outsideWorkflow, positions, type Workflow } from "./workflow/workflow.js";

const maxLabels = 16;
const maxLabelBytes = 128;
const adapted = new WeakSet<otel.Tracer>();
const spanCounts = new WeakMap<Workflow, Map<string, number>>();
/** For a run, and for the span of each of its attempts: that of the latest one. A workflow in memory has several. */
const attemptSpans = new WeakMap<object, { latest: otel.Span }>();

/**
 * Returns hooks that create a span for each submission, attempt and run of a step. The trace context
 * travels in the job's labels `traceparent` and `tracestate`. The default provider is the global one.
 */
export function tracing({ tracerProvider }: { tracerProvider?: otel.TracerProvider } = {}): Hooks {
  const tracer = (tracerProvider ?? otel.trace).getTracer("holdfast-sdk");
  return {
    submit({ kind, labels }) {
      const attributes = messaging("submit", "send", kind);
      // A caller without a span may be passing on a header that it has received.
      const parent = otel.trace.getSpan(otel.context.active()) ? inLatestAttempt() : extract(labels);
      const span = tracer.startSpan(`submit ${kind}`, { kind: otel.SpanKind.PRODUCER, attributes }, parent);
      inject(span.spanContext(), labels);
      return {
        end({ id, error }) {
          if (id !== undefined) span.setAttribute("messaging.message.id", id);
          else fail(span, error instanceof HoldfastError ? error.code : error instanceof Error ? error.name : "_OTHER");
          span.end();
        },
      };
    },
    attempt(run) {
      const { id, kind, attempt, labels } = run;
      const attributes = {
        ...messaging("run", "process", kind),
        "messaging.message.id": id,
        "holdfast.attempt": attempt,
      };
      const parent = extract(labels);
      const span = tracer.startSpan(`run ${kind}`, { kind: otel.SpanKind.CONSUMER, attributes }, parent);
      const spans = attemptSpans.get(run) ?? { latest: span };
      spans.latest = span;
      if (guard.watch) attemptSpans.set(run, spans).set(span, spans);
      // Only a process with workflows has the guard. `tracer` may be a proxy from before the provider was registered.
      if (guard.watch && span.isRecording()) adaptSpans((tracerProvider ?? otel.trace).getTracer("holdfast-sdk"));
      return observer(span, parent);
    },
    step({ id, attempt }, name) {
      const attributes = { "messaging.message.id": id, "holdfast.attempt": attempt, "holdfast.step": name };
      const parent = inLatestAttempt();
      return observer(tracer.startSpan(`step ${name}`, { attributes }, parent), parent);
    },
  };
}

/** Replaces the span of an earlier attempt, which the code of a workflow in memory still has in its context. */
function inLatestAttempt(context = otel.context.active()): otel.Context {
  const span = otel.trace.getSpan(context);
  const latest = span && attemptSpans.get(span)?.latest;
  return latest && latest !== span ? otel.trace.setSpan(context, latest) : context;
}

/** Patches the class, so that a span of workflow code has the same ID in each replay, and ends only in a new turn. */
function adaptSpans(tracer: otel.Tracer): void {
  const prototype = Object.getPrototypeOf(tracer) as otel.Tracer;
  if (adapted.has(prototype) || !Reflect.has(prototype, "startSpan")) return;
  adapted.add(prototype);
  const start = Reflect.get(prototype, "startSpan");
  prototype.startSpan = function (name, options, context) {
    const { workflow, step } = positions.getStore() ?? {};
    if (!workflow || step) return start.call(this, name, options, context);
    // Counting by turn and name lets a deploy add other spans.
    const key = `work.span ${workflow.turn} ${name}`;
    const counts = spanCounts.get(workflow) ?? new Map<string, number>();
    const count = (counts.get(key) ?? 0) + 1;
    spanCounts.set(workflow, counts.set(key, count));
    const nowMs = outsideWorkflow(() => Date.now());
    const startTime = options?.startTime ?? (workflow.replaying ? Math.min(workflow.nowMs, nowMs) : undefined);
    const span = outsideWorkflow(() => start.call(this, name, { ...options, startTime }, inLatestAttempt(context)));
    if (!span.isRecording()) return span;
    const { key_id, lease, epoch } = workflow.job;
    const id = idempotencyKey(key_id || lease.job_id, epoch, `${key} ${count}`);
    span.spanContext().spanId = id.replaceAll("-", "").slice(0, 16);
    const end = span.end.bind(span);
    span.end = (time) => (workflow.replaying ? undefined : outsideWorkflow(() => end(time)));
    return span;
  };
}

function messaging(name: string, type: string, kind: string): otel.Attributes {
  return {
    "messaging.system": "holdfast",
    "messaging.operation.name": name,
    "messaging.operation.type": type,
    "messaging.destination.name": kind,
  };
}

function observer(span: otel.Span, parent: otel.Context): Observer {
  return {
    around: (start) => otel.context.with(otel.trace.setSpan(parent, span), start),
    end({ outcome, error }) {
      span.setAttribute("holdfast.outcome", outcome);
      if (error || outcome === "lost") fail(span, error?.code ?? "lease_lost");
      span.end();
    },
  };
}

/** Leaves out the error's message, which may quote an input or a result. */
function fail(span: otel.Span, code: string): void {
  span.setAttribute("error.type", code).setStatus({ code: otel.SpanStatusCode.ERROR, message: code });
}

// The application's propagator is not used: workers in other languages read exactly this format.
function inject(context: otel.SpanContext, labels: Record<string, string>): void {
  const put = (key: string, value: string) => {
    const fits = (key in labels || Object.keys(labels).length < maxLabels) && value.length <= maxLabelBytes;
    if (fits) labels[key] = value;
    return fits;
  };
  if (!otel.isSpanContextValid(context)) return;
  const flags = context.traceFlags.toString(16).padStart(2, "0");
  const state = context.traceState?.serialize();
  if (put("traceparent", `00-${context.traceId}-${context.spanId}-${flags}`) && state) put("tracestate", state);
}

/** Starts from the root context, so that a job without a trace does not join the one that started the worker. */
function extract({ traceparent = "", tracestate }: Readonly<Record<string, string>>): otel.Context {
  const [, traceId = "", spanId = "", flags = ""] =
    /^(?!ff)[\da-f]{2}-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})(?:-|$)/.exec(traceparent) ?? [];
  // eslint-disable-next-line @typescript-eslint/no-deprecated -- its replacement would need a second package
  const traceState = tracestate ? otel.createTraceState(tracestate) : undefined;
  const context = { traceId, spanId, traceFlags: parseInt(flags, 16), traceState, isRemote: true };
  return otel.isSpanContextValid(context) ? otel.trace.setSpanContext(otel.ROOT_CONTEXT, context) : otel.ROOT_CONTEXT;
}
