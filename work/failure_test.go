package work_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestSnooze_RunsTheJobAgain: it has not failed, and it has not ended.
// Covers G14.
func TestSnooze_RunsTheJobAgain(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "email", func(_ context.Context, run *work.Run, _ any) (string, error) {
			if run.Attempt() < 3 {
				return "", fmt.Errorf("429: %w", work.Snooze(time.Hour))
			}
			return "sent", nil
		})
	}, func(t *testing.T, r work.Registry) {
		began := time.Now()
		submit(t, r, "email", nil, work.Attempts(1))
		mustResult(t, r, "email", "sent")
		job, err := work.Status(t.Context(), r, "email")
		if took := time.Since(began).Round(time.Minute); err != nil || job.Runs.Failures != 0 || took != 2*time.Hour {
			t.Errorf("after %v: %+v, %v", took, job, err)
		}
		_, err = work.Submit(t.Context(), r, "email", nil, work.ID("once"), work.Once())
		check(t, err)
		mustFail(t, r, "once", work.FailureCannotWait)
	})
}

// TestFailure_HasACode: it is tried again, unless there is a Fail in it.
func TestFailure_HasACode(t *testing.T) {
	cause := errors.New("no answer")
	for _, test := range []struct {
		returns  error
		attempts int
	}{
		{work.Code("down", cause), 2},
		{work.Retry(time.Minute, work.Code("down", cause)), 2},
		{work.Code("down", work.Retry(time.Minute, cause)), 2},
		{work.Fail("down", cause), 1},
		{work.Code("down", work.Fail("gone", cause)), 1},
		{work.Retry(time.Minute, work.Fail("down", cause)), 1},
		{errors.Join(work.Code("busy", cause), work.Fail("down", cause)), 1},
		{errors.Join(work.Fail("down", cause), work.Code("busy", cause)), 1},
	} {
		attempts := 0
		worktest.Run(t, func(w *work.Worker) {
			work.Handle(w, "email", func(context.Context, *work.Run, any) (any, error) { attempts++; return nil, test.returns })
		}, func(t *testing.T, r work.Registry) {
			submit(t, r, "email", nil, work.Attempts(2))
			mustFail(t, r, "email", "down")
		})
		if attempts != test.attempts {
			t.Errorf("%v: it was tried %d times, want %d", test.returns, attempts, test.attempts)
		}
	}
}

func TestFailure_NilPointerInAnErrorCountsAsAPanic(t *testing.T) {
	var broken *fs.PathError
	for name, handler := range map[string]scenarioHandler{
		"handler": func(context.Context, script) (any, error) { return nil, broken },
		"wrapped": func(context.Context, script) (any, error) { return nil, fmt.Errorf("read: %w", broken) },
		"step": func(ctx context.Context, s script) (any, error) {
			return nil, s.asGroup(ctx, func(ctx context.Context) error { return s.do(ctx, "read", broken) })
		},
		"map": func(ctx context.Context, s script) (any, error) {
			return nil, s.asGroup(ctx, func(ctx context.Context) error {
				_, err := work.Map(ctx, s.run, "m", []int{1}, 1, func(context.Context, int) (any, error) { return nil, broken })
				return err
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			play(t, handler, func(s *scenario) { s.fails(work.FailurePanic, "nil pointer") }, work.Attempts(1))
		})
	}
}
