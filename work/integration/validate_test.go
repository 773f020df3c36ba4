//lint:file-ignore SA1019 Released applications use the deprecated calls, so the tests cover them too.

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// TestValidation_NamesTheInvalidArgument calls each function with what is nil, empty or not
// UTF-8, and wants the same refusal from the registry in memory and from a cluster.
func TestValidation_NamesTheInvalidArgument(t *testing.T) {
	c, err := client.Dial(nodetest.Start(t, 1, nil).Addrs())
	check(t, err)
	defer c.Close()
	for name, r := range map[string]work.Registry{"in memory": memory.New(), "on a cluster": c} {
		t.Run(name, func(t *testing.T) {
			testCallers(t, r)
			testHandlers(t, r)
			testWorkers(t, r)
		})
	}
}

const notUTF8 = "\xff"

// refusedByName wants InvalidArgument, and the name in the message.
func refusedByName(t *testing.T, call, name string, err error) {
	t.Helper()
	if registry.CodeOf(err) != registry.CodeInvalidArgument || !strings.Contains(err.Error(), name) {
		t.Errorf("%s: %v, want a refusal of %s", call, err, name)
	}
}

func testCallers(t *testing.T, r work.Registry) {
	ctx, none := t.Context(), (*client.Client)(nil)
	_, err := work.Submit(ctx, r, "email", nil, work.ID("p"))
	check(t, err)
	type letter struct{ To []string }
	submit := func(kind string, input any, opts ...work.Option) error {
		_, err := work.Submit(ctx, r, kind, input, opts...)
		return err
	}
	all := func(r registry.Registry, submissions ...work.Submission) error {
		_, err := work.SubmitAll(ctx, r, submissions)
		return err
	}
	status := func(ctx context.Context, r registry.Registry, id string) error {
		_, err := work.Status(ctx, r, id)
		return err
	}
	watch := func(r registry.Registry, id string) (last error) {
		for _, last = range work.Watch(ctx, r, id) {
		}
		return last
	}
	list := func(r registry.Registry, filter registry.ProcessListFilter) (last error) {
		for _, last = range work.List(ctx, r, filter) {
		}
		return last
	}
	await := func(r registry.Registry, id string) error {
		_, err := work.Await[any](ctx, r, id)
		return err
	}
	for _, test := range []struct {
		call, name string
		err        error
	}{
		{"Submit", "kind", submit("", nil)},
		{"Submit", "kind", submit(notUTF8, nil)},
		{"Submit", "input.To[1]", submit("email", letter{[]string{"ann", notUTF8}})},
		{"Submit", "input", submit("email", json.RawMessage(`"`+notUTF8+`"`))},
		{"Submit", "input", submit("email", func() {})},
		{"Submit", "opts[1]", submit("email", nil, work.Once(), nil)},
		{"Submit", "id", submit("email", nil, work.ID(""))},
		{"Submit", "id", submit("email", nil, work.ID(notUTF8))},
		{"Submit", "labels", submit("email", nil, work.Label("", "x"))},
		{"Submit", "labels", submit("email", nil, work.Label("x", notUTF8))},
		{"Submit", "caused_by", submit("email", nil, work.CausedBy(notUTF8))},
		{"Submit", "registry", func() error { _, err := work.Submit(ctx, none, "email", nil); return err }()},
		{"SubmitAll", "registry", all(nil)},
		{"SubmitAll", "kind", all(r, work.Submission{})},
		{"Status", "registry", status(ctx, nil, "p")},
		{"Status", "ctx", status(nil, r, "p")},
		{"Status", "process id", status(ctx, r, "")},
		{"Status", "process_id", status(ctx, r, notUTF8)},
		{"Watch", "registry", watch(nil, "p")},
		{"Watch", "process_id", watch(r, notUTF8)},
		{"List", "registry", list(nil, registry.ProcessListFilter{})},
		{"List", "code", list(r, registry.ProcessListFilter{Code: notUTF8})},
		{"Await", "registry", await(none, "p")},
		{"Await", "process_id", await(r, notUTF8)},
		{"Signal", "registry", work.Signal(ctx, nil, "p", "go", 1)},
		{"Signal", "process_id", work.Signal(ctx, r, notUTF8, "go", 1)},
		{"Signal", "name", work.Signal(ctx, r, "p", notUTF8, 1)},
		{"Signal", "value[to]", work.Signal(ctx, r, "p", "go", map[string]any{"to": notUTF8})},
		{"Answer", "registry", work.Answer(ctx, nil, "p", 1, 1)},
		{"Answer", "value", work.Answer(ctx, r, "p", 1, notUTF8)},
		{"Cancel", "registry", work.Cancel(ctx, nil, "p", "")},
		{"Cancel", "process_id", work.Cancel(ctx, r, notUTF8, "")},
		{"Cancel", "reason", work.Cancel(ctx, r, "p", notUTF8)},
	} {
		refusedByName(t, test.call, test.name, test.err)
	}
	// These are no mistakes, and their texts stay as they are.
	for _, input := range []any{"\uFFFD", `\ufffd`, json.RawMessage(`"\ufffd"`), []byte(notUTF8), (*letter)(nil)} {
		check(t, submit("email", input))
	}
}

// testHandlers calls what only a handler can call.
func testHandlers(t *testing.T, r work.Registry) {
	worker := work.NewWorker(r, work.WithLogger(slog.New(slog.DiscardHandler)))
	one, send := func(context.Context) (int, error) { return 1, nil }, func(context.Context, uint64) error { return nil }
	work.Handle(worker, "careless", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		_, step := work.Do(ctx, nil, "one", one)
		refusedByName(t, "Do", "run", step)
		_, timer := work.Timer(ctx, nil, "pause", time.Hour).Await(ctx)
		refusedByName(t, "Timer", "run", timer)
		_, awaited := work.AwaitChild[int](ctx, run, notUTF8)
		refusedByName(t, "AwaitChild", "id", awaited)
		_, nobody := work.AwaitChildren[int](ctx, run, "")
		refusedByName(t, "AwaitChildren", "id", nobody)
		return nil, nil
	})
	// Each of these fails its job, with the text.
	mistakes := []struct {
		text string
		call func(context.Context, *work.Run)
	}{
		{"fn", func(ctx context.Context, run *work.Run) { _, _ = work.Do[int](ctx, run, "one", nil) }},
		{"UTF-8", func(ctx context.Context, run *work.Run) { _, _ = work.Do(ctx, run, notUTF8, one) }},
		{"UTF-8", func(ctx context.Context, run *work.Run) { work.OnSignal[int](ctx, run, notUTF8) }},
		{"empty name", func(ctx context.Context, run *work.Run) { work.Question[int](ctx, run, "", time.Hour, send) }},
		{"UTF-8", func(ctx context.Context, run *work.Run) { work.Question[int](ctx, run, notUTF8, time.Hour, send) }},
		{"send", func(ctx context.Context, run *work.Run) { work.Question[int](ctx, run, "approve", time.Hour, nil) }},
	}
	work.Handle(worker, "mistaken", func(ctx context.Context, run *work.Run, i int) (any, error) {
		mistakes[i].call(ctx, run)
		return nil, nil
	})
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	job, err := work.Submit(ctx, r, "careless", nil)
	check(t, err)
	_, err = work.Await[any](ctx, r, job.ID)
	check(t, err)
	for i, mistake := range mistakes {
		job, err := work.Submit(ctx, r, "mistaken", i)
		check(t, err)
		_, err = work.Await[any](ctx, r, job.ID)
		if failure, ok := errors.AsType[*work.Failure](err); !ok || failure.Code != work.FailureInvalidStep || !strings.Contains(failure.Message, mistake.text) {
			t.Errorf("mistake %d: %v, want the text %q", i, err, mistake.text)
		}
	}
	stop()
	check(t, <-ended)
}

// testWorkers makes workers that cannot run, and say so before they do anything.
func testWorkers(t *testing.T, r work.Registry) {
	before := slog.Default()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	defer slog.SetDefault(before)
	fn := func(context.Context, *work.Run, any) (any, error) { return nil, errors.New("never called") }
	worker := func(r work.Registry, change func(*work.Worker), opts ...work.WorkerOption) error {
		w := work.NewWorker(r, opts...)
		work.Handle(w, "email", fn)
		change(w)
		return w.Run(t.Context())
	}
	nothing := func(*work.Worker) {}
	for name, err := range map[string]error{
		"registry":      worker(nil, nothing),
		"opts[0]":       worker(r, nothing, nil),
		"observe":       worker(r, nothing, work.WithObserver(nil)),
		"middleware[0]": worker(r, nothing, work.WithMiddleware(nil)),
		"worker_id":     worker(r, nothing, work.WithWorkerID(notUTF8)),
		"kind":          worker(r, func(w *work.Worker) { work.Handle(w, "", fn) }),
		"fn":            worker(r, func(w *work.Worker) { work.Handle[any, any](w, "fax", nil) }),
		"name":          worker(r, func(w *work.Worker) { work.Schedule(w, notUTF8, "@daily", "email", nil) }),
		"input":         worker(r, func(w *work.Worker) { work.Schedule(w, "nightly", "@daily", "email", notUTF8) }),
		"ctx":           work.NewWorker(r).Run(nil), //lint:ignore SA1012 it is what is tested
	} {
		refusedByName(t, "NewWorker", name, err)
	}
}
