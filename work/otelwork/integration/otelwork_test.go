//go:build slow

// These tests of package otelwork need a real node. They have a directory of their own, because
// `go mod tidy` in a user's module loads the tests of every package that it imports.
package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/otelwork"
)

// secret is in inputs, results and error messages, and must be in no span.
const secret = "s3cret"

// application submits and runs the jobs of one test, and collects their spans.
type application struct {
	*testing.T
	c        *client.Client
	w        *work.Worker
	provider trace.TracerProvider
	spans    *tracetest.InMemoryExporter
	// ctx has the hooks, and no span.
	ctx     context.Context
	settled chan work.Settled
}

func (a *application) check(err error) {
	a.Helper()
	if err != nil {
		a.Fatal(err)
	}
}

func (a *application) handle(kind string, handler func(context.Context, *work.Run) error) {
	work.Handle(a.w, kind, func(ctx context.Context, run *work.Run, _ any) (string, error) { return secret, handler(ctx, run) })
}

// start runs the worker under a span that must not become the parent of any other.
func (a *application) start() {
	ctx, _ := a.provider.Tracer("test").Start(a.ctx, "main")
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan error)
	go func() { stopped <- a.w.Run(ctx) }()
	a.Cleanup(func() { cancel(); a.check(<-stopped) })
}

func (a *application) submit(ctx context.Context, kind string, opts ...work.Option) work.Job {
	a.Helper()
	job, err := work.Submit(ctx, a.c, kind, secret, opts...)
	a.check(err)
	return job
}

// awaits returns when an attempt of the kind has had the outcome. Its span has ended by then.
func (a *application) awaits(kind string, outcome work.Outcome) {
	a.Helper()
	for timeout := time.After(nodetest.Patience); ; {
		select {
		case s := <-a.settled:
			if s.Kind == kind && s.Outcome == outcome {
				return
			}
		case <-timeout:
			a.Fatalf("no attempt of %s is %s:\n%s", kind, outcome, a.traces())
		}
	}
}

func attributes(span tracetest.SpanStub) map[string]string {
	m := make(map[string]string)
	for _, kv := range span.Attributes {
		m[string(kv.Key)] = kv.Value.String()
	}
	return m
}

// traces draws the spans as trees. A root whose parent is not among them starts with "? ".
func (a *application) traces() string {
	spans := a.spans.GetSpans()
	slices.SortStableFunc(spans, func(x, y tracetest.SpanStub) int { return x.StartTime.Compare(y.StartTime) })
	parentOf := func(parent, child tracetest.SpanStub) bool {
		return child.Parent.WithRemote(false).Equal(parent.SpanContext)
	}
	var text strings.Builder
	var draw func(span tracetest.SpanStub, indent string)
	draw = func(span tracetest.SpanStub, indent string) {
		of := attributes(span)
		if (span.Status.Code == codes.Error) != (of["error.type"] != "") || strings.Contains(fmt.Sprint(of, span.Status, span.Events), secret) {
			a.Errorf("%s has the status %v, the attributes %v and the events %v", span.Name, span.Status, of, span.Events)
		}
		fmt.Fprintln(&text, indent+strings.Join(strings.Fields(span.Name+" "+of["holdfast.outcome"]+" "+of["error.type"]), " "))
		for _, child := range spans {
			if parentOf(span, child) {
				draw(child, indent+"  ")
			}
		}
	}
	for _, span := range spans {
		if !slices.ContainsFunc(spans, func(parent tracetest.SpanStub) bool { return parentOf(parent, span) }) {
			if span.Parent.IsValid() {
				text.WriteString("? ")
			}
			draw(span, "")
		}
	}
	return strings.TrimSpace(text.String())
}

func (a *application) shows(lines ...string) {
	a.Helper()
	nodetest.Eventually(a, "the spans are exported", func() error {
		if got, want := a.traces(), strings.Join(lines, "\n"); got != want {
			return fmt.Errorf("got\n%s\nwant\n%s", got, want)
		}
		return nil
	})
}

func (a *application) span(name string) tracetest.SpanStub {
	spans := a.spans.GetSpans()
	return spans[slices.IndexFunc(spans, func(span tracetest.SpanStub) bool { return span.Name == name })]
}

// under returns a context whose span belongs to another service.
func (a *application) under(flags trace.TraceFlags, state string) context.Context {
	parsed, err := trace.ParseTraceState(state)
	a.check(err)
	return trace.ContextWithRemoteSpanContext(a.ctx, trace.NewSpanContext(trace.SpanContextConfig{
		TraceID: trace.TraceID{1}, SpanID: trace.SpanID{2}, TraceFlags: flags, TraceState: parsed,
	}))
}

func do(ctx context.Context, run *work.Run, name string, fn func(context.Context) error) error {
	_, err := work.Do(ctx, run, name, func(ctx context.Context) (string, error) { return secret, fn(ctx) })
	return err
}

func nothing(context.Context) error { return nil }

func idle(context.Context, *work.Run) error { return nil }

func labels(n int) (opts []work.Option) {
	for i := range n {
		opts = append(opts, work.Label(fmt.Sprint("key", i), "value"))
	}
	return opts
}

var quickly = work.Backoff(time.Millisecond, time.Millisecond)

// The tests share a node, so each has kinds of its own.
var tests = map[string]func(a *application){
	"from a request through steps to a child": func(a *application) {
		a.handle("order", func(ctx context.Context, run *work.Run) error {
			if err := do(ctx, run, "pack", nothing); err != nil {
				return err
			}
			work.Spawn[string](ctx, run, "mail", "email", secret, work.Detached())
			return do(work.Scope(ctx, "parcel"), run, "weigh", func(ctx context.Context) error {
				_, span := a.provider.Tracer("test").Start(ctx, "scale")
				span.End()
				return nil
			})
		})
		a.handle("email", func(ctx context.Context, run *work.Run) error { return do(ctx, run, "send", nothing) })
		a.start()
		ctx, request := a.provider.Tracer("test").Start(a.ctx, "request")
		id := a.submit(ctx, "order").ID
		request.End()
		a.shows(
			"request",
			"  submit order",
			"    run order completed",
			"      step pack completed",
			"      submit email",
			"        run email completed",
			"          step send completed",
			"      step parcel/weigh completed",
			"        scale")
		for name, want := range map[string]string{
			"submit order": "producer map[messaging.destination.name:order messaging.message.id:ID messaging.operation.name:submit " +
				"messaging.operation.type:send messaging.system:holdfast]",
			"run order": "consumer map[holdfast.attempt:1 holdfast.outcome:completed messaging.destination.name:order messaging.message.id:ID " +
				"messaging.operation.name:run messaging.operation.type:process messaging.system:holdfast]",
			"step pack": "internal map[holdfast.attempt:1 holdfast.outcome:completed holdfast.step:pack messaging.message.id:ID]",
		} {
			span := a.span(name)
			if got := strings.ReplaceAll(fmt.Sprint(span.SpanKind, attributes(span)), id, "ID"); got != want || len(span.Links) > 0 {
				a.Errorf("%s is %s with %d links, want %s", name, got, len(span.Links), want)
			}
		}
		if submitted, ran := attributes(a.span("submit email")), attributes(a.span("run email")); submitted["messaging.message.id"] != ran["messaging.message.id"] {
			a.Errorf("the child was submitted as %v, and ran as %v", submitted, ran)
		}
	},
	"a workflow has the same spans": func(a *application) {
		work.HandleWorkflow(a.w, "trip", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			_ = do(ctx, run, "book", func(ctx context.Context) error {
				_, span := a.provider.Tracer("test").Start(ctx, "airline")
				span.End()
				return nil
			})
			work.Spawn[string](ctx, run, "child", "unhandled", secret)
			_, _ = work.OnSignal[bool](ctx, run, "go").Await(ctx)
			return secret, do(ctx, run, "pay", func(context.Context) error { return work.Fail("declined", errors.New(secret)) })
		})
		a.start()
		id := a.submit(a.ctx, "trip").ID
		a.awaits("trip", work.OutcomeWaiting)
		a.check(work.Signal(a.ctx, a.c, id, "go", true))
		a.shows(
			"submit trip",
			"  run trip waiting",
			"    step book completed",
			"      airline",
			"    submit unhandled",
			"  run trip failed declined",
			"    step pay failed declined")
	},
	"the spans of a resumed workflow belong to the current attempt": func(a *application) {
		work.HandleWorkflow(a.w, "kept", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			_, _ = work.OnSignal[bool](ctx, run, "first").Await(ctx)
			_, _ = work.OnSignal[bool](ctx, run, "second").Await(ctx)
			_, span := a.provider.Tracer("test").Start(ctx, "own")
			span.End()
			work.Spawn[string](ctx, run, "child", "unhandled", secret, work.Detached())
			return secret, do(ctx, run, "pay", nothing)
		}, work.KeepInMemory())
		a.start()
		id := a.submit(a.ctx, "kept").ID
		for _, name := range []string{"first", "second"} {
			a.awaits("kept", work.OutcomeWaiting)
			a.check(work.Signal(a.ctx, a.c, id, name, true))
		}
		a.shows(
			"submit kept",
			"  run kept waiting",
			"  run kept waiting",
			"  run kept completed",
			"    own",
			"    submit unhandled",
			"    step pay completed")
	},
	"a suspension is no error, and a replay adds no spans": func(a *application) {
		a.handle("approval", func(ctx context.Context, run *work.Run) error {
			err := do(ctx, run, "before", nothing)
			work.Spawn[string](ctx, run, "child", "unhandled", nil, work.Detached())
			if err == nil {
				_, err = work.OnSignal[bool](ctx, run, "go").Await(ctx)
			}
			if err != nil {
				return err
			}
			return do(ctx, run, "after", nothing)
		})
		a.start()
		job := a.submit(a.ctx, "approval")
		a.awaits("approval", work.OutcomeWaiting)
		a.check(work.Signal(a.ctx, a.c, job.ID, "go", true))
		a.shows(
			"submit approval",
			"  run approval waiting",
			"    step before completed",
			"    submit unhandled",
			"  run approval completed",
			"    step after completed")
	},
	"retries, a failure and a continue stay in the trace": func(a *application) {
		errs := make(chan error, 3)
		errs <- work.Code("busy", errors.New(secret))
		errs <- work.Fail("declined", errors.New(secret))
		errs <- nil
		a.handle("payment", func(ctx context.Context, run *work.Run) error {
			if err := do(ctx, run, "reserve", nothing); err != nil || run.Attempt() == 1 && len(errs) == 3 {
				panic(secret)
			}
			return do(ctx, run, "charge", func(context.Context) error { return <-errs })
		})
		a.start()
		job := a.submit(a.ctx, "payment", quickly)
		a.awaits("payment", work.OutcomeFailed)
		_, err := a.c.ContinueProcess(a.ctx, job.ID, registry.Continuation{})
		a.check(err)
		a.shows(
			"submit payment",
			"  run payment retried panic",
			"    step reserve completed",
			"  run payment failed declined",
			"    step charge retried busy",
			"    step charge failed declined",
			"  run payment completed",
			"    step charge completed")
	},
	"a cancellation is no error": func(a *application) {
		a.handle("endless", func(ctx context.Context, run *work.Run) error {
			return do(ctx, run, "wait", func(ctx context.Context) error {
				if err := work.Cancel(context.WithoutCancel(ctx), a.c, run.ID(), secret); err != nil {
					return err
				}
				<-ctx.Done()
				return ctx.Err()
			})
		})
		a.start()
		a.submit(a.ctx, "endless")
		a.shows("submit endless", "  run endless cancelled", "    step wait cancelled")
	},
	"a lost lease is an error": func(a *application) {
		a.handle("fenced", func(ctx context.Context, run *work.Run) error {
			if run.Attempt() > 1 {
				return nil
			}
			return run.Lease().ReleaseForRetry(ctx, registry.Retry{NotBefore: registry.Moment{AfterMs: 60_000}})
		})
		a.start()
		a.submit(a.ctx, "fenced")
		a.shows("submit fenced", "  run fenced lost lease_lost")
	},
	"a schedule's job starts a trace": func(a *application) {
		a.handle("report", func(ctx context.Context, run *work.Run) error { return do(ctx, run, "render", nothing) })
		work.Schedule(a.w, "yearly", "0 0 29 2 *", "report", secret)
		a.start()
		nodetest.Eventually(a, "the schedule is triggered", func() error {
			_, err := a.c.RunSchedule(a.ctx, registry.ScheduleKey{Name: "yearly", Kind: "report"})
			return err
		})
		a.shows("run report completed", "  step render completed")
	},
	"an unsampled trace stays unsampled": func(a *application) {
		a.handle("quiet", func(ctx context.Context, run *work.Run) error {
			_, err := work.Spawn[string](ctx, run, "child", "quieter", nil).Await(ctx)
			return err
		})
		a.handle("quieter", func(ctx context.Context, run *work.Run) error { return do(ctx, run, "step", nothing) })
		a.start()
		a.submit(a.under(0, ""), "quiet")
		a.awaits("quiet", work.OutcomeCompleted)
		a.shows()
	},
	"an invalid traceparent starts a trace": func(a *application) {
		a.handle("garbled", idle)
		a.start()
		a.submit(a.Context(), "garbled", work.Label("traceparent", "00-00000000000000000000000000000000-xyz-01"))
		a.shows("run garbled completed")
	},
	"a traceparent from the caller is the parent": func(a *application) {
		const id = "4bf92f3577b34da6a3ce929d0e0e4736"
		a.handle("relayed", idle)
		a.start()
		a.submit(a.ctx, "relayed", work.Label("traceparent", "00-"+id+"-00f067aa0ba902b7-01"))
		a.shows("? submit relayed", "  run relayed completed")
		if got := a.span("run relayed").SpanContext.TraceID().String(); got != id {
			a.Errorf("the trace is %s", got)
		}
	},
	"a job without room for the label runs untraced": func(a *application) {
		a.handle("full", idle)
		a.start()
		a.submit(a.ctx, "full", labels(registry.MaxLabels)...)
		a.shows("submit full", "run full completed")
	},
	"an inherited trace context gives way to a child's labels": func(a *application) {
		a.handle("labeler", func(ctx context.Context, run *work.Run) error {
			work.Spawn[string](ctx, run, "child", "labeled", nil, append(labels(registry.MaxLabels), work.Detached())...)
			return nil
		})
		a.handle("labeled", idle)
		a.start()
		a.submit(a.under(trace.FlagsSampled, "a=1"), "labeler")
		a.shows("? submit labeler", "  run labeler completed", "    submit labeled", "run labeled completed")
	},
	"tracestate is stored if it fits": func(a *application) {
		for _, test := range []struct {
			state  string
			others []work.Option
			stored string
		}{
			{"a=1", labels(registry.MaxLabels - 2), "a=1"},
			{"a=1", labels(registry.MaxLabels - 1), ""},
			{"a=" + strings.Repeat("1", registry.MaxLabelBytes), nil, ""},
			{"", []work.Option{work.Label("tracestate", "inherited=1")}, ""},
		} {
			got := a.submit(a.under(trace.FlagsSampled, test.state), "unhandled", test.others...).Labels
			if got["traceparent"] == "" || got["tracestate"] != test.stored {
				a.Errorf("with %q, the labels are %v", test.state, got)
			}
		}
	},
	"a merged or repeated submission links to the first": func(a *application) {
		for _, opts := range [][]work.Option{
			{work.ID("same")}, {work.Unique("key")}, {work.Debounce("key", time.Hour)}, {work.Unique("key2"), work.ID("both")},
		} {
			a.spans.Reset()
			first, second := a.submit(a.ctx, "merged", opts...), a.submit(a.ctx, "merged", opts...)
			spans := a.spans.GetSpans()
			if links := spans[1].Links; len(links) != 1 || links[0].SpanContext.SpanID() != spans[0].SpanContext.SpanID() {
				a.Errorf("the second submission has the links %v", links)
			}
			if attributes(spans[1])["messaging.message.id"] != first.ID || !maps.Equal(first.Labels, second.Labels) {
				a.Errorf("%+v became %+v", first, second)
			}
		}
	},
	"each job of SubmitAll has a span": func(a *application) {
		a.handle("bulk", idle)
		a.start()
		_, err := work.SubmitAll(a.ctx, a.c, []work.Submission{
			{Kind: "bulk", Input: secret, Options: []work.Option{work.ID("taken")}}, {Kind: "bulk", Options: []work.Option{work.ID("taken")}},
		})
		a.shows("submit bulk", "  run bulk completed", "submit bulk "+registry.CodeAlreadyExists.String())
		if !errors.Is(err, registry.ErrAlreadyExists) {
			a.Error(err)
		}
	},
	"without a provider the trace passes through": func(a *application) {
		parent := trace.SpanContextFromContext(a.under(trace.FlagsSampled, ""))
		ctx := work.ContextWithHooks(a.Context(), otelwork.Hooks(nil))
		if got := a.submit(ctx, "unhandled").Labels; got != nil {
			a.Errorf("an untraced job has the labels %v", got)
		}
		got := a.submit(trace.ContextWithSpanContext(ctx, parent), "unhandled").Labels["traceparent"]
		if want := fmt.Sprintf("00-%s-%s-01", parent.TraceID(), parent.SpanID()); got != want {
			a.Errorf("the label is %q, want %q", got, want)
		}
	},
}

func TestTraces(t *testing.T) {
	nodes := nodetest.Start(t, 1, nil)
	nodes.AwaitLeader()
	c, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(nodetest.Patience))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := &application{T: t, c: c, spans: tracetest.NewInMemoryExporter(), settled: make(chan work.Settled, 100)}
			a.provider = sdktrace.NewTracerProvider(sdktrace.WithSyncer(a.spans))
			a.ctx = work.ContextWithHooks(t.Context(), otelwork.Hooks(a.provider))
			a.w = work.NewWorker(c, work.WithLogger(slog.New(slog.DiscardHandler)), work.WithObserver(func(s work.Settled) { a.settled <- s }))
			test(a)
		})
	}
}
