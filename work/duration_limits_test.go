package work_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

const (
	forever = time.Duration(math.MaxInt64) // time.Until of a year far away
	longAgo = time.Duration(math.MinInt64)
	twoYear = 2 * 366 * 24 * time.Hour
)

// TestDelay_LongDurationDoesNotOverflow: before the first attempt, between two, and in the
// middle of one.
func TestDelay_LongDurationDoesNotOverflow(t *testing.T) {
	for _, wait := range []time.Duration{twoYear, forever} {
		attempts := 0
		worktest.Run(t, func(w *work.Worker) {
			work.Handle(w, "later", func(context.Context, *work.Run, any) (any, error) { t.Error("it began"); return nil, nil })
			work.Handle(w, "again", func(context.Context, *work.Run, any) (any, error) {
				attempts++
				return nil, work.Retry(wait, errors.New("not yet"))
			})
			work.Handle(w, "sleeps", func(ctx context.Context, run *work.Run, _ any) (any, error) {
				return work.Timer(ctx, run, "sleep", wait).Await(ctx)
			})
		}, func(t *testing.T, r work.Registry) {
			submit(t, r, "later", nil, work.After(wait))
			submit(t, r, "again", nil)
			submit(t, r, "sleeps", nil)
			want := time.Now().Add(wait)
			time.Sleep(time.Minute)
			for _, id := range []string{"later", "again", "sleeps"} {
				job, err := work.Status(t.Context(), r, id)
				if until := time.UnixMilli(int64(job.Runs.NotBeforeMs)); err != nil || until.Sub(want).Abs() > time.Second {
					t.Errorf("%s waits until %v, want %v: %v", id, until, want, err)
				}
			}
		})
		if attempts != 1 {
			t.Errorf("it was tried %d times in a minute", attempts)
		}
	}
}

// TestDelay_NegativeMeansNone: what was to begin before begins now.
func TestDelay_NegativeMeansNone(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "late", func(ctx context.Context, run *work.Run, _ any) (string, error) {
			if run.Attempt() < 5 {
				return "", errors.New("busy")
			}
			_, err := work.Timer(ctx, run, "sleep", longAgo).Await(ctx)
			return "done", err
		})
	}, func(t *testing.T, r work.Registry) {
		began := time.Now()
		submit(t, r, "late", nil, work.After(longAgo), work.Backoff(-time.Second, time.Hour))
		mustResult(t, r, "late", "done")
		if took := time.Since(began); took > time.Minute {
			t.Errorf("it took %v", took)
		}
	})
}

// TestDeadline_InThePast fails the job before anybody begins it. No time is no
// limit, and neither is one that nobody lives to see.
func TestDeadline_InThePast(t *testing.T) {
	slowtest.Mark(t)
	for _, test := range []struct {
		timeout time.Duration
		code    string
	}{{-time.Nanosecond, registry.FailureTimeout}, {longAgo, registry.FailureTimeout}, {0, ""}, {forever, ""}, {twoYear, ""}} {
		attempts := 0
		worktest.Run(t, func(w *work.Worker) {
			work.Handle(w, "job", func(context.Context, *work.Run, any) (string, error) {
				attempts++
				time.Sleep(time.Hour)
				return "done", nil
			})
		}, func(t *testing.T, r work.Registry) {
			submit(t, r, "job", nil, work.Timeout(test.timeout))
			if test.code == "" {
				mustResult(t, r, "job", "done")
			} else {
				mustFail(t, r, "job", test.code)
			}
		})
		if attempts == 0 != (test.code != "") {
			t.Errorf("with a timeout of %v it was tried %d times", test.timeout, attempts)
		}
	}
}
