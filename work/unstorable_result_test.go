package work_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestDo_UnstorableResultIsNotRetried: whatever the handler makes of its error.
func TestDo_UnstorableResultIsNotRetried(t *testing.T) {
	asItIs := func(err error) error { return err }
	for _, test := range []struct {
		name, step string
		result     any
		returns    func(error) error
		// events is how many the job has before it begins.
		events, done int
		code         string
	}{
		{"a result that is too large", "charge", strings.Repeat("x", registry.MaxValueBytes), asItIs, 0, 1, work.FailureOutput},
		{"a result without a JSON form", "charge", math.NaN(), asItIs, 0, 1, work.FailureOutput},
		{"an error that hides the cause", "charge", math.NaN(), func(err error) error { return fmt.Errorf("no luck: %v", err) }, 0, 1, work.FailureOutput},
		{"an error with a code of its own", "charge", math.NaN(), func(err error) error { return work.Fail("charged", err) }, 0, 1, work.FailureOutput},
		{"a wait for a signal after it", "charge", math.NaN(), func(error) error { return nil }, 0, 1, work.FailureOutput},
		{"a pause after it", "charge", math.NaN(), func(error) error { return work.Snooze(time.Minute) }, 0, 1, work.FailureOutput},
		{"a full log is seen before", "charge", "paid", asItIs, registry.MaxEventsPerProcess, 0, work.FailureOutput},
		{"an impossible name is seen before", "a\nb", "paid", asItIs, 0, 0, work.FailureInvalidStep},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.name == "a result that is too large" || test.events > 0 {
				slowtest.Mark(t)
			}
			done := 0
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (any, error) {
					_, err := work.Do(ctx, run, test.step, func(context.Context) (any, error) { done++; return test.result, nil })
					if err = test.returns(err); err == nil {
						_, err = work.OnSignal[any](ctx, run, "approve").Await(ctx)
					}
					return nil, err
				})
			}, func(t *testing.T, r work.Registry) {
				submit(t, r, "order", nil, work.After(time.Minute))
				fill(t, r, "order", test.events)
				mustFail(t, r, "order", test.code)
			})
			if done != test.done {
				t.Errorf("the step was done %d times, want %d", done, test.done)
			}
		})
	}
}

// fill gives a job so many events.
func fill(t *testing.T, r work.Registry, id string, events int) {
	t.Helper()
	batch := make([]registry.Operation, registry.MaxBatchOperations)
	for i := range batch {
		batch[i] = operation.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{EventType: work.EventProgress, Payload: registry.JSON(`1`)}}
	}
	for ; events > 0; events -= len(batch) {
		_, err := r.(registry.Batches).Batch(t.Context(), batch)
		check(t, err)
	}
}

// mustFail waits until a job has failed, and checks the code.
func mustFail(t *testing.T, r work.Registry, id, code string) {
	t.Helper()
	_, err := work.Await[any](aDay(t), r, id)
	var failure *work.Failure
	if !errors.As(err, &failure) || failure.State != registry.StateFailed || failure.Code != code {
		t.Errorf("%s ended with %v, want code %s", id, err, code)
	}
}

// TestProgress_UnstorableValueIsNotRetried, if the handler returns its error.
func TestProgress_UnstorableValueIsNotRetried(t *testing.T) {
	for _, value := range []any{math.Inf(1), strings.Repeat("x", registry.MaxJSONBytes)} {
		attempts := 0
		worktest.Run(t, func(w *work.Worker) {
			work.Handle(w, "import", func(_ context.Context, run *work.Run, _ any) (any, error) {
				attempts++
				return nil, run.Progress(value)
			})
		}, func(t *testing.T, r work.Registry) {
			submit(t, r, "import", nil)
			mustFail(t, r, "import", work.FailureOutput)
		})
		if attempts != 1 {
			t.Errorf("it was tried %d times", attempts)
		}
	}
}

// TestDo_InAProcessNotMadeBySubmit: it was registered without the events of a job.
func TestDo_InAProcessNotMadeBySubmit(t *testing.T) {
	done := 0
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "order", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			return work.Do(ctx, run, "charge", func(context.Context) (int, error) { done++; return done, nil })
		})
	}, func(t *testing.T, r work.Registry) {
		_, err := r.RegisterProcess(t.Context(), registry.ProcessRegistration{
			ID: "order", Identity: registry.ProcessIdentity{Kind: "order"}, Disposition: registry.Rerunnable,
			Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`{}`)},
		})
		check(t, err)
		mustResult(t, r, "order", 1)
	})
}

// TestResult_PanicsWhileEncoded when it is encoded fails its job, and not the worker.
func TestResult_PanicsWhileEncoded(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "order", func(context.Context, *work.Run, any) (panics, error) { return panics{}, nil })
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "order", nil, work.Attempts(2))
		mustFail(t, r, "order", work.FailurePanic)
	})
}

type panics struct{}

func (panics) MarshalJSON() ([]byte, error) { panic("no form") }
