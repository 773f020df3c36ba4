// Tracing with OpenTelemetry. No other module imports this one, so its dependency is optional.
import * as otel from "@opentelemetry/api";
import { HoldfastError } from "./values/errors.js";
import type { Hooks } from "./client/hooks.js";
import type { Observer } from "./jobs/observation.js";

const maxLabels = 16;
const maxLabelBytes = 128;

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
      const parent = otel.trace.getSpan(otel.context.active()) ? otel.context.active() : extract(labels);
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
    attempt({ id, kind, attempt, labels }) {
      const attributes = {
        ...messaging("run", "process", kind),
        "messaging.message.id": id,
        "holdfast.attempt": attempt,
      };
      const parent = extract(labels);
      return observer(tracer.startSpan(`run ${kind}`, { kind: otel.SpanKind.CONSUMER, attributes }, parent), parent);
    },
    step({ id, attempt }, name) {
      const attributes = { "messaging.message.id": id, "holdfast.attempt": attempt, "holdfast.step": name };
      return observer(tracer.startSpan(`step ${name}`, { attributes }), otel.context.active());
    },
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
  const traceState = tracestate ? otel.createTraceState(tracestate) : undefined;
  const context = { traceId, spanId, traceFlags: parseInt(flags, 16), traceState, isRemote: true };
  return otel.isSpanContextValid(context) ? otel.trace.setSpanContext(otel.ROOT_CONTEXT, context) : otel.ROOT_CONTEXT;
}
