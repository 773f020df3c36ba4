package deploycheck

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

type orderHandler = func(ctx context.Context, run *work.Run, item string) (string, error)

// stepsThen returns a handler that makes steps, and then runs its own code.
func stepsThen(own func() error, steps ...string) orderHandler {
	return func(ctx context.Context, run *work.Run, _ string) (string, error) {
		for _, name := range steps {
			if _, err := work.Do(ctx, run, name, func(context.Context) (string, error) { return "done", nil }); err != nil {
				return "", err
			}
		}
		return "", own()
	}
}

func failOwnCode() error { return errors.New("the mail server is down") }

// recordFailedAttempt returns a job whose own code has failed after its steps.
func recordFailedAttempt(t *testing.T, steps ...string) (history *journal.History) {
	setup := func(w *work.Worker) {
		work.HandleWith(w, "order", stepsThen(failOwnCode, steps...), work.HandlerVersion(1))
	}
	settled := func(t *testing.T, r work.Registry) {
		job, err := work.Submit(t.Context(), r, "order", "book", work.Backoff(time.Hour, 0))
		time.Sleep(time.Second) // on the fake clock
		record, recordErr := r.GetProcess(t.Context(), job.ID)
		events, eventsErr := r.EventsAfter(t.Context(), job.ID, 0, registry.PageRequest{})
		if err := errors.Join(err, recordErr, eventsErr); err != nil || record.Runs.Failures != 1 {
			t.Fatalf("got %+v and %v", record.Runs, err)
		}
		history = &journal.History{Record: record, Events: events.Items}
	}
	worktest.Run(t, setup, settled)
	return history
}

// checkWith returns the verdict on a job, which a worker in this process replays.
func checkWith(t *testing.T, history *journal.History, handler orderHandler) *Report {
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	attach := func(url string) {
		t.Setenv(rules.CheckVariable, url)
		w := work.NewWorker(memory.New())
		work.HandleWith(w, "order", handler, work.HandlerVersion(1), work.Checkable())
		running.Go(func() {
			if err := w.Run(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	job := Job{ID: history.Record.ID, Kind: "order", Read: func(context.Context) (*journal.History, error) { return history, nil }}
	report, err := Run(ctx, Options{Kinds: []string{"order"}, Jobs: []Job{job}, Attach: attach, StartTimeout: time.Minute, JobTimeout: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	return report
}

func TestRun_GoHandler(t *testing.T) {
	var passedLastCall atomic.Bool
	pass := func() error { passedLastCall.Store(true); return nil }
	current := recordFailedAttempt(t, "charge", "ship")
	released := readOrder(t)
	released.Events = released.Events[:1]
	interrupted := readOrder(t)
	interrupted.Events = interrupted.Events[:1]
	interrupted.Events[0].Payload = registry.JSON(`{"name": "charge", "kind": "interrupted", "error": {"code": "interrupted"}}`)
	// A cancellation excuses other errors, but not a journal that cannot be replayed.
	interrupted.Record.Policy.CleanupMs, interrupted.Record.Runs.Cancellation = 1000, new(registry.Cancellation)
	for name, c := range map[string]struct {
		history *journal.History
		handler orderHandler
		want    Verdict
	}{
		"the same code":                     {current, stepsThen(pass, "charge", "ship"), OK},
		"a step at the end":                 {current, stepsThen(pass, "charge", "ship", "mail"), OK},
		"a renamed step":                    {current, stepsThen(pass, "charge", "send"), Diverges},
		"the job's last error, but earlier": {current, stepsThen(failOwnCode, "charge"), Fails},
		"0.7.0 and the same code":           {released, stepsThen(pass, "charge"), OK},
		"0.7.0 and a renamed step":          {released, stepsThen(pass, "bill"), Diverges},
		"0.7.0 and an interruption":         {interrupted, stepsThen(pass, "charge"), Diverges},
	} {
		t.Run(name, func(t *testing.T) {
			if report := checkWith(t, c.history, c.handler); report.Counts[c.want] != 1 {
				t.Errorf("got %+v, want %s", report, c.want)
			}
			if passedLastCall.Swap(false) {
				t.Error("the handler has run its own code after the last recorded call")
			}
		})
	}
}
