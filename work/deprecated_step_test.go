package work

import (
	"context"
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// TestDeprecatedCalls_SignalIsNotMissed: it comes when the worker has looked for it, and before
// the job waits.
func TestDeprecatedCalls_SignalIsNotMissed(t *testing.T) {
	b := newWorkbench(t)
	submit(b, "p")
	b.start(b.workerOver(&lateSignal{workbench: b}, map[string]handler{"email": func(ctx context.Context, run *Run) (any, error) {
		return WaitFor[string](ctx, run, "approve")
	}}))
	if got, err := Await[string](b.soon(), b, "p"); err != nil || got != "yes" {
		t.Errorf("%q, %v", got, err)
	}
	if job, err := Status(t.Context(), b, "p"); err != nil || job.Runs.Attempts != 2 {
		t.Errorf("%+v, %v", job, err)
	}
}

// lateSignal sends a signal right before a process is parked.
type lateSignal struct {
	*workbench
	sent bool
}

func (r *lateSignal) Park(ctx context.Context, completion registry.ProcessLeaseCompletion, parking registry.Parking) error {
	if !r.sent {
		r.sent = true
		if err := Signal(ctx, r.workbench, completion.ProcessID, "approve", "yes"); err != nil {
			return err
		}
	}
	return r.workbench.Park(ctx, completion, parking)
}

// TestStep_RecordsAnEmptyResult: a step may have no value, and is done once all the
// same.
func TestStep_RecordsAnEmptyResult(t *testing.T) {
	b := newWorkbench(t)
	submit(b, "p")
	done := 0
	b.start(b.worker(map[string]handler{"email": func(ctx context.Context, run *Run) (any, error) {
		if _, err := Step(ctx, run, "send", func(context.Context) (*string, error) { done++; return nil, nil }); err != nil {
			return nil, err
		}
		return WaitFor[*string](ctx, run, "go")
	}}))
	for job, err := range Watch(b.soon(), b, "p") {
		if err != nil {
			t.Fatal(err)
		}
		if job.Runs.Parked != nil {
			break
		}
	}
	if err := Signal(t.Context(), b, "p", "go", nil); err != nil {
		t.Fatal(err)
	}
	if got, err := Await[*string](b.soon(), b, "p"); err != nil || got != nil || done != 1 {
		t.Errorf("%v, %v, done %d times", got, err, done)
	}
}

// TestDeprecatedCalls_CancelJustBeforeAWaitIsSeen: the job has read past it when it waits.
func TestDeprecatedCalls_CancelJustBeforeAWaitIsSeen(t *testing.T) {
	b := newWorkbench(t)
	submit(b, "p")
	b.start(b.worker(map[string]handler{"email": func(ctx context.Context, run *Run) (any, error) {
		if err := Cancel(ctx, b, "p", "enough"); err != nil {
			return nil, err
		}
		return WaitFor[string](ctx, run, "approve")
	}}))
	var failure *Failure
	if _, err := Await[string](b.soon(), b, "p"); !errors.As(err, &failure) || failure.State != registry.StateCancelled || failure.Message != "enough" {
		t.Error(err)
	}
}
