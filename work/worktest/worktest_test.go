package worktest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestSimulatedTime_SkipsAnHour(t *testing.T) {
	began := time.Now()
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "email", func(_ context.Context, run *work.Run, to string) (string, error) {
			if run.Attempt() == 1 {
				return "", work.Retry(time.Hour, errors.New("the mail server is busy"))
			}
			return "sent to " + to, nil
		})
	}, func(t *testing.T, r work.Registry) {
		submitted := time.Now()
		job, err := work.Submit(t.Context(), r, "email", "ann")
		if err != nil {
			t.Fatal(err)
		}
		result, err := work.Await[string](t.Context(), r, job.ID)
		if took := time.Since(submitted); err != nil || result != "sent to ann" || took < time.Hour || took > time.Hour+5*time.Second {
			t.Errorf("%q, %v after %v", result, err, took)
		}
	})
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("it took %v", took)
	}
}

func TestSimulatedTime_SkipsAMonthInACrashTest(t *testing.T) {
	slowtest.Mark(t)
	const month = 30 * 24 * time.Hour
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		start(func(w *work.Worker, _ work.Registry) {
			work.HandleWith(w, "trial", func(ctx context.Context, run *work.Run, _ int) (any, error) {
				return work.Timer(ctx, run, "trial", month).Await(ctx)
			}, work.HandlerVersion(1))
		})
		submitted := time.Now()
		job, err := work.Submit(t.Context(), r, "trial", 0)
		if err != nil {
			t.Fatal(err)
		}
		_, err = work.Await[any](t.Context(), r, job.ID)
		if took := time.Since(submitted); err != nil || took < month || took > month+time.Minute {
			t.Errorf("%v after %v", err, took)
		}
	})
}
