// Package otelwork traces jobs with OpenTelemetry: from the submitter into the handler, through its
// attempts and steps, and on to its children.
//
// Add the [Hooks] to the context that you pass to [work.Submit] and [work.Worker.Run]:
//
//	ctx = work.ContextWithHooks(ctx, otelwork.Hooks(provider))
//
// There are three kinds of span. "submit KIND" is a submission, or the start of a child. "run KIND" is
// an attempt, and a child of that span. "step NAME" is a run of a step's function, so a replay adds
// none. A span that has failed has the failure code as its error.type. Inputs, results and error
// messages, which may quote them, are never recorded.
//
// The trace context travels in the job's labels traceparent and tracestate, in the W3C format, so
// traces also cross into and out of the Python and TypeScript SDKs. A label that does not fit is left
// out. Each attempt of a job without a valid traceparent starts a trace of its own.
package otelwork

import (
	"context"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.44.0" // the last with messaging.system, as in the SDKs
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	scopeName = "github.com/holdfast-registry/holdfast/work/otelwork"

	attemptKey = attribute.Key("holdfast.attempt")
	outcomeKey = attribute.Key("holdfast.outcome")
	stepKey    = attribute.Key("holdfast.step")

	parentLabel = "traceparent"
	stateLabel  = "tracestate"
)

// Hooks returns hooks that create spans with provider, or with the global provider if it is nil. Hooks
// must not block, so the provider should export in batches.
func Hooks(provider trace.TracerProvider) work.Hooks {
	if provider == nil {
		provider = otel.GetTracerProvider()
	}
	t := tracer{provider.Tracer(scopeName, trace.WithSchemaURL(semconv.SchemaURL))}
	return work.Hooks{Submit: t.submit, Attempt: t.attempt, Step: t.step}
}

type tracer struct{ trace.Tracer }

func (t tracer) submit(ctx context.Context, kind string, labels map[string]string) (context.Context, func(work.Job, error)) {
	if !trace.SpanContextFromContext(ctx).IsValid() { // the caller may be passing on a header that it received
		ctx = trace.ContextWithSpanContext(ctx, extract(labels))
	}
	ctx, span := t.Start(ctx, "submit "+kind, trace.WithSpanKind(trace.SpanKindProducer),
		messaging("submit", semconv.MessagingOperationTypeSend, kind))
	inject(ctx, labels)
	return ctx, func(job work.Job, err error) {
		defer span.End()
		if err != nil {
			fail(span, registry.CodeOf(err).String())
			return
		}
		span.SetAttributes(semconv.MessagingMessageID(job.ID))
		// A job that existed already runs in the trace of its first submission.
		if first := extract(job.Labels); first.IsValid() && first.SpanID() != span.SpanContext().SpanID() {
			span.AddLink(trace.Link{SpanContext: first})
		}
	}
}

func (t tracer) attempt(ctx context.Context, run *work.Run) (context.Context, func(work.Outcome, string, error)) {
	// An invalid parent also replaces the span under which the worker was started.
	ctx = trace.ContextWithSpanContext(ctx, extract(run.Labels()))
	ctx, span := t.Start(ctx, "run "+run.Kind(), trace.WithSpanKind(trace.SpanKindConsumer),
		messaging("run", semconv.MessagingOperationTypeProcess, run.Kind()), attemptOf(run))
	return ctx, ending(span)
}

func (t tracer) step(ctx context.Context, run *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
	ctx, span := t.Start(ctx, "step "+name, attemptOf(run), trace.WithAttributes(stepKey.String(name)))
	return ctx, ending(span)
}

func messaging(operation string, operationType attribute.KeyValue, kind string) trace.SpanStartOption {
	return trace.WithAttributes(semconv.MessagingSystemKey.String("holdfast"), semconv.MessagingOperationName(operation),
		operationType, semconv.MessagingDestinationName(kind))
}

func attemptOf(run *work.Run) trace.SpanStartOption {
	return trace.WithAttributes(semconv.MessagingMessageID(run.ID()), attemptKey.Int64(int64(run.Attempt())))
}

// ending returns the function that ends the span of an attempt or step. A suspension, a cancellation and
// a worker's shutdown are not errors.
func ending(span trace.Span) func(work.Outcome, string, error) {
	return func(outcome work.Outcome, code string, _ error) {
		span.SetAttributes(outcomeKey.String(string(outcome)))
		switch outcome {
		case work.OutcomeFailed, work.OutcomeRetried:
			fail(span, code)
		case work.OutcomeLost:
			fail(span, "lease_lost")
		}
		span.End()
	}
}

func fail(span trace.Span, code string) {
	span.SetAttributes(semconv.ErrorTypeKey.String(code))
	span.SetStatus(codes.Error, code)
}

// inject stores the trace context in the labels, as far as it fits. It ignores the application's
// propagator, because workers in other languages read exactly this format.
func inject(ctx context.Context, labels map[string]string) {
	carrier := propagation.MapCarrier{}
	(propagation.TraceContext{}).Inject(ctx, carrier)
	if len(carrier) == 0 {
		return
	}
	// A child has inherited its parent's.
	delete(labels, parentLabel)
	delete(labels, stateLabel)
	for _, key := range []string{parentLabel, stateLabel} {
		if value := carrier[key]; value != "" && len(value) <= registry.MaxLabelBytes && len(labels) < registry.MaxLabels {
			labels[key] = value
		}
	}
}

func extract(labels map[string]string) trace.SpanContext {
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), propagation.MapCarrier(labels)))
}
