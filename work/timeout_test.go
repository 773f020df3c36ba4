package work_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestAttemptTimeout_EndsTheAttempt: a handler that hangs is told to stop, and the attempt
// has failed with that as the cause.
// Covers G14.
func TestAttemptTimeout_EndsTheAttempt(t *testing.T) {
	for _, test := range []struct {
		name  string
		limit work.Option
		code  string
	}{
		{"of an attempt", work.AttemptTimeout(time.Minute), registry.FailureAttemptTimeout},
		{"of the job", work.Timeout(time.Minute), registry.FailureTimeout},
	} {
		t.Run(test.name, func(t *testing.T) {
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "email", func(ctx context.Context, _ *work.Run, _ any) (any, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				})
			}, func(t *testing.T, r work.Registry) {
				began := time.Now()
				submit(t, r, "email", nil, work.Attempts(1), test.limit)
				_, err := work.Await[any](aDay(t), r, "email")
				var failed *work.Failure
				if took := time.Since(began).Round(time.Second); !errors.As(err, &failed) || failed.Code != test.code || took != time.Minute {
					t.Errorf("it ended with %v after %v", err, took)
				}
			})
		})
	}
}
