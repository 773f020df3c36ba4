package otelwork_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/http"
	"time"

	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/otelwork"
)

func Example() {
	spans := tracetest.NewSpanRecorder() // an application uses sdktrace.WithBatcher and an exporter
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	ctx, stop := context.WithCancel(work.ContextWithHooks(context.Background(), otelwork.Hooks(provider)))
	defer stop()

	r := memory.New()
	w := work.NewWorker(r)
	work.Handle(w, "order", func(ctx context.Context, run *work.Run, item string) (string, error) {
		return work.Do(ctx, run, "charge", func(context.Context) (string, error) { return "paid for " + item, nil })
	})
	go w.Run(ctx)

	job, err := work.Submit(ctx, r, "order", "tea")
	if err == nil {
		_, err = work.Await[string](ctx, r, job.ID)
	}
	if err != nil {
		log.Fatal(err)
	}
	all := spans.Started()
	for _, span := range all {
		fmt.Println(span.Name(), span.SpanKind(), span.SpanContext().TraceID() == all[0].SpanContext().TraceID())
	}
	// Output:
	// submit order producer true
	// run order consumer true
	// step charge internal true
}

// An application that submits jobs from its HTTP handlers, and also runs them.
func ExampleHooks() {
	_ = func(ctx context.Context, provider trace.TracerProvider, w *work.Worker, handler http.Handler) error {
		ctx = work.ContextWithHooks(ctx, otelwork.Hooks(provider)) // nil selects the global provider
		go w.Run(ctx)
		server := &http.Server{Handler: handler, BaseContext: func(net.Listener) context.Context { return ctx }}
		return server.ListenAndServe()
	}
}

// Hooks of your own can be added to those for tracing.
func ExampleHooks_withOthers() {
	_ = func(ctx context.Context, w *work.Worker) error {
		ctx = work.ContextWithHooks(ctx, otelwork.Hooks(nil))
		ctx = work.ContextWithHooks(ctx, work.Hooks{
			Step: func(ctx context.Context, run *work.Run, name string) (context.Context, func(work.Outcome, string, error)) {
				start := time.Now()
				return ctx, func(outcome work.Outcome, code string, err error) {
					slog.Info("step ran", "kind", run.Kind(), "tenant", run.Labels()["tenant"], "step", name,
						"outcome", outcome, "took", time.Since(start))
				}
			},
		})
		return w.Run(ctx)
	}
}
