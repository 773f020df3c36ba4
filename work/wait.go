package work

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// ErrWaiting is returned by WaitFor, Sleep and AwaitChild while there is nothing
// to go on with. Return it from the handler: the job then waits without a worker,
// which is no failed attempt. When what it waits for has come, the handler
// starts again from the top, perhaps in another worker, and Step gives the
// results that it had before.
var ErrWaiting = errors.New("the job waits, and the handler should return this error")

// WaitFor returns the next signal of a name: see Signal. The first call in a
// handler returns the first signal, the second call the second one, and so on. A
// signal that came early is kept. Errors: ErrWaiting.
func WaitFor[T any](ctx context.Context, run *Run, name string) (T, error) {
	var value T
	if err := present(ctx, "run", run); err != nil {
		return value, err
	}
	if err := rules.ValidateUTF8("name", name); err != nil {
		return value, Fail(FailureCannotWait, err) // no signal can have this name
	}
	text, err := run.journal.signal(ctx, run, name)
	if err != nil {
		return value, err
	}
	if err := json.Unmarshal(text, &value); err != nil {
		return value, fmt.Errorf("the signal %q is no %T: %w", name, value, err)
	}
	return value, nil
}

// Sleep waits for a time, once: when the handler starts again, it returns nil and
// the handler goes on behind it. To begin again from the top later, return
// Snooze. Errors: ErrWaiting.
func Sleep(ctx context.Context, run *Run, d time.Duration) error {
	until, err := Step(ctx, run, "work.sleep", func(ctx context.Context) (int64, error) {
		now, err := clusterClock(ctx, run.registry)
		return now.Add(d).UnixMilli(), err
	})
	if err != nil {
		return err
	}
	now, err := clusterClock(ctx, run.registry)
	if err != nil || now.UnixMilli() >= until {
		return err
	}
	return run.park(registry.Parking{Until: registry.Moment{AtMs: uint64(until)}})
}

// AwaitChild is Await inside a handler: it waits for the end of another job.
// Submit that job with CausedBy, and under an id made of the id of this one, so that
// the next attempt finds it again. Errors: ErrWaiting, *Failure, NotFound.
func AwaitChild[T any](ctx context.Context, run *Run, id string) (T, error) {
	if err := rules.ValidateID("id", id); err != nil {
		var none T
		return none, Fail(FailureCannotWait, err)
	}
	output, err := Step(ctx, run, rules.AwaitStep+id, func(ctx context.Context) (registry.ProcessAwaitOutput, error) {
		child, err := run.registry.GetProcess(ctx, id)
		switch {
		case err != nil:
			return registry.ProcessAwaitOutput{}, err
		case !child.Status.State.Terminal():
			return registry.ProcessAwaitOutput{}, run.park(registry.Parking{ProcessID: id})
		}
		return *child.Status.AwaitOutput, nil
	})
	if err != nil {
		var none T
		return none, err
	}
	return resultOf[T](id, output)
}

// mayPark returns an error if the job cannot begin again after a wait, or would
// repeat a step whose result is not kept.
func (r *Run) mayPark() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.unkept != nil {
		return r.unkept
	}
	if r.process.Disposition == registry.OwnerBound {
		return Fail(FailureCannotWait, errors.New("a job that is started once at most has to wait in its worker: submit it without Once, or wait with client.AwaitEvent"))
	}
	return nil
}

// park makes the job wait without a worker once the handler has returned.
func (r *Run) park(parking registry.Parking) error {
	if err := r.mayPark(); err != nil {
		return err
	}
	r.interrupt(ErrWaiting, func() { r.parking = &parking })
	return ErrWaiting
}

func (r *Run) parked() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.parking != nil
}
