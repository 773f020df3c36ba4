package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// travelAgency runs the trip of the guide to failed jobs. Its shipment and its undo fail the first time.
type travelAgency struct {
	plain bool

	mu sync.Mutex
	// keys has the idempotency key of each run of each step.
	keys map[string][]string
}

func (a *travelAgency) step(ctx context.Context, run *work.Run, name string) error {
	_, err := work.Do(ctx, run, name, func(ctx context.Context) (any, error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		a.keys[name] = append(a.keys[name], work.IdempotencyKey(ctx))
		if len(a.keys[name]) == 1 && (name == "ship" || name == "undo hotel") {
			return nil, work.Fail("down", nil)
		}
		return nil, nil
	})
	return err
}

func (a *travelAgency) trip(ctx context.Context, run *work.Run, _ any) (any, error) {
	for _, name := range []string{"pay", "hotel", "ship"} {
		if err := a.step(ctx, run, name); err != nil {
			cleanup := context.WithoutCancel(ctx)
			_ = a.step(cleanup, run, "undo hotel")
			_ = a.step(cleanup, run, "refund")
			return nil, err
		}
	}
	return nil, nil
}

// ends runs a worker until the trip has finished, and checks its state and the runs of its steps so far.
func (a *travelAgency) ends(d *desk, state registry.ProcessState, runs string) {
	d.t.Helper()
	w := work.NewWorker(d.Registry)
	if a.plain {
		work.Handle(w, "trip", a.trip)
	} else {
		work.HandleWorkflow(w, "trip", a.trip)
	}
	ctx, stop := context.WithCancel(d.t.Context())
	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(ctx) })
	if _, err := work.AwaitTree(ctx, d.Registry, "trip-8"); err != nil {
		d.t.Error(err)
	}
	stop()
	running.Wait()

	counts := make(map[string]int)
	for name, keys := range a.keys {
		counts[name] = len(keys)
	}
	if got := d.shown("job", "get", "trip-8").Status.State; got != state || fmt.Sprint(counts) != runs {
		d.t.Errorf("the job is %s after %v, want %s after %s", got, counts, state, runs)
	}
}

func TestJobContinue_FailedUndo(t *testing.T) {
	t.Run("workflow", func(t *testing.T) { testFailedUndo(t, false) })
	t.Run("plain job", func(t *testing.T) { testFailedUndo(t, true) })
}

func testFailedUndo(t *testing.T, plain bool) {
	d := newDesk(t)
	d.Registry = memory.New() // a worker needs a clock that runs
	agency := &travelAgency{plain: plain, keys: make(map[string][]string)}
	d.must("job", "submit", "trip", "null", "--id", "trip-8")
	const firstRuns = "map[hotel:1 pay:1 refund:1 ship:1 undo hotel:1]"
	agency.ends(d, registry.StateFailed, firstRuns)
	d.sees("job get trip-8", "recorded failures ship, undo hotel")
	d.shows(t, "job continue trip-8", `first finish it: .* --rerun \W?undo hotel`)

	showsPlan := func(got outcome) {
		t.Helper()
		const plan = "discards 1 call (1 failed, 0 succeeded): undo hotel\nkeeps 3 calls, and 1 failure: ship\nkeeps the idempotency keys\n"
		if got.code != 0 || !strings.Contains(got.stdout+got.stderr, plan) {
			t.Errorf("the plan: %+v", got)
		}
	}
	showsPlan(d.run("job", "continue", "trip-8", "--rerun", "undo hotel", "--dry-run"))
	agency.ends(d, registry.StateFailed, firstRuns)
	showsPlan(d.run("job", "continue", "trip-8", "--rerun", "undo hotel"))
	agency.ends(d, registry.StateFailed, "map[hotel:1 pay:1 refund:1 ship:1 undo hotel:2]")
	if keys := agency.keys["undo hotel"]; len(slices.Compact(slices.Clone(keys))) != 1 {
		t.Errorf("the idempotency key has changed: %q", keys)
	}

	d.run("job", "restart", "trip-8")
	agency.ends(d, registry.StateCompleted, "map[hotel:2 pay:2 refund:1 ship:2 undo hotel:2]")
}
