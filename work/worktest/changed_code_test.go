package worktest_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

type (
	payment struct {
		ID    string
		Cents int
		Note  string `json:",omitempty"`
	}
	renamedPayment struct {
		ID     string
		Amount int
	}
	shorterPayment struct {
		ID   string
		Note string `json:",omitempty"`
	}
	longerPayment struct {
		payment
		Currency string
	}
	taggedPayment struct {
		ID       string
		Amount   int `json:"cents"`
		Currency string
	}
)

var paid = payment{ID: "p", Cents: 500}

// opening is the part of a handler that a deploy changes.
type opening func(ctx context.Context, run *work.Run) error

// handling registers a handler that runs an opening, a step and a wait.
func handling[In any](first opening, opts ...work.HandlerOption) func(*work.Worker) {
	return func(w *work.Worker) {
		work.Handle(w, "pay", func(context.Context, *work.Run, any) (payment, error) { return paid, nil })
		work.HandleWith(w, "order", func(ctx context.Context, run *work.Run, _ In) (int, error) {
			if err := first(ctx, run); err != nil {
				return 0, err
			}
			if _, err := work.Do(ctx, run, "b", func(context.Context) (int, error) { return 0, nil }); err != nil {
				return 0, err
			}
			return work.OnSignal[int](ctx, run, "go").Await(ctx)
		}, opts...)
	}
}

func strictly(first opening) func(*work.Worker) { return handling[any](first, work.HandlerVersion(1)) }

// deployInTurn gives one job to each worker in turn, and lets it finish with the last. It returns the job's
// history before that one, and its record after it.
func deployInTurn(t *testing.T, setups ...func(*work.Worker)) (history []byte, after registry.ProcessRecord) {
	synctest.Test(t, func(t *testing.T) {
		ctx, r := t.Context(), memory.New()
		must[work.Job](t)(work.Submit(ctx, r, "order", paid, work.ID("order"), work.Attempts(100), work.Backoff(time.Second, time.Second)))
		noError(t, work.Signal(ctx, r, "order", "paid", paid))
		for i, setup := range setups {
			if i == len(setups)-1 {
				history = must[[]byte](t)(json.Marshal(journal.History{
					Record:   must[registry.ProcessRecord](t)(r.GetProcess(ctx, "order")),
					Events:   must[registry.Page[registry.ProcessEvent]](t)(r.EventsAfter(ctx, "order", 0, registry.PageRequest{})).Items,
					Children: must[registry.Page[registry.ProcessRecord]](t)(r.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: "order"}, registry.PageRequest{})).Items,
				}))
				noError(t, work.Signal(ctx, r, "order", "go", 1))
			}
			w := work.NewWorker(r, work.WithLogger(slog.New(slog.DiscardHandler)))
			setup(w)
			running, stop := context.WithTimeout(ctx, 20*time.Second)
			noError(t, w.Run(running))
			stop()
		}
		after = must[registry.ProcessRecord](t)(r.GetProcess(ctx, "order"))
	})
	return history, after
}

func returning[T any](value T) opening {
	return func(ctx context.Context, run *work.Run) error {
		_, err := work.Do(ctx, run, "a", func(context.Context) (T, error) { return value, nil })
		return err
	}
}

func receiving[T any](ctx context.Context, run *work.Run) error {
	_, err := work.OnSignal[T](ctx, run, "paid").Await(ctx)
	return err
}

func spawning[T any](kind string) opening {
	return func(ctx context.Context, run *work.Run) error {
		_, err := work.Spawn[T](ctx, run, "child", kind, nil).Await(ctx)
		return err
	}
}

func TestDeploy_ChangesTypes(t *testing.T) {
	const renamed = `has the field "Cents", which its type lacks, and lacks the field "Amount"`
	step := returning(paid)
	for name, c := range map[string]struct {
		before, after func(*work.Worker)
		// problem is what a replay test reports, and shown what the real job does.
		problem, shown string
		stops          bool
	}{
		"an added field":    {before: strictly(step), after: strictly(returning(longerPayment{}))},
		"a removed field":   {before: strictly(step), after: strictly(returning(shorterPayment{}))},
		"a tagged field":    {before: strictly(step), after: strictly(returning(taggedPayment{}))},
		"a renamed field":   {strictly(step), strictly(returning(renamedPayment{})), renamed, work.FailureStepChanged, true},
		"without a version": {handling[any](step), handling[any](returning(renamedPayment{})), renamed, work.FailureStepChanged, true},
		"in a nested value": {
			strictly(returning(map[string][]*payment{"k": {nil, &paid}})), strictly(returning(map[string][]*renamedPayment{})),
			renamed, work.FailureStepChanged, true,
		},
		"in the input":        {handling[payment](step, work.HandlerVersion(1)), handling[renamedPayment](step, work.HandlerVersion(1)), renamed, "omitzero", true},
		"in a signal":         {before: strictly(receiving[payment]), after: strictly(receiving[renamedPayment]), problem: renamed},
		"in a child's result": {before: strictly(spawning[payment]("pay")), after: strictly(spawning[renamedPayment]("pay")), problem: renamed},
		"a child's kind":      {strictly(spawning[payment]("pay")), strictly(spawning[payment]("bill")), "with the kind", work.FailureStepChanged, true},
	} {
		t.Run(name, func(t *testing.T) {
			history, job := deployInTurn(t, c.before, c.after)
			record := string(must[[]byte](t)(json.Marshal(job)))
			if stopped := job.Status.State != registry.StateCompleted; stopped != c.stops || !strings.Contains(record, c.shown) {
				t.Errorf("the job is %s", record)
			}
			err := worktest.Replay(t, history, c.after).Err()
			if (err == nil) != (c.problem == "") || !strings.Contains(fmt.Sprint(err), c.problem) {
				t.Errorf("the replay test reports %v", err)
			}
		})
	}
}
