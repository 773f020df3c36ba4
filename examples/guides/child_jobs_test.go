package guides_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func handleSearch(w *work.Worker) {
	work.Handle(w, "search", func(_ context.Context, _ *work.Run, query string) (string, error) {
		if query == "slow" {
			return "", work.Snooze(2 * time.Hour)
		}
		return query + ".html", nil
	})
}

func TestChildJobs_FanOut(t *testing.T) {
	setup := func(w *work.Worker) {
		handleSearch(w)
		// region fan-out
		work.HandleWorkflow(w, "research", func(ctx context.Context, run *work.Run, queries []string) ([]string, error) {
			var searches []*work.Future[string]
			for i, query := range queries {
				searches = append(searches, work.Spawn[string](ctx, run, fmt.Sprint("search ", i), "search", query))
			}
			return work.All(ctx, searches...)
		})
		// endregion
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		job := must(work.Submit(t.Context(), c, "research", []string{"raft", "leases"}))
		wantResult(t, c, job, []string{"raft.html", "leases.html"})
	})
}

func TestChildJobs_Select(t *testing.T) {
	lookUp := func(ctx context.Context, run *work.Run, query string) (string, error) {
		child := work.Spawn[string](ctx, run, "search", "search", query)
		deadline := work.Timer(ctx, run, "deadline", time.Hour)
		first, err := work.Select(ctx, child, deadline)
		if err != nil {
			return "", err
		}
		if first == deadline {
			return "no result in time", nil
		}
		return child.Await(ctx)
	}
	setup := func(w *work.Worker) {
		handleSearch(w)
		work.HandleWorkflow(w, "lookup", lookUp)
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		wantResult(t, c, must(work.Submit(t.Context(), c, "lookup", "raft")), "raft.html")
		wantResult(t, c, must(work.Submit(t.Context(), c, "lookup", "slow")), "no result in time")
	})
}

func TestChildJobs_SuspendedJobCleansUp(t *testing.T) {
	releases := 0
	reserve := func(context.Context) (bool, error) { return true, nil }
	release := func(context.Context) (bool, error) {
		releases++
		return true, nil
	}
	setup := func(w *work.Worker) {
		work.HandleWorkflow(w, "booking", func(ctx context.Context, run *work.Run, room string) (paid bool, err error) {
			_, err = work.Do(ctx, run, "reserve", reserve)
			if err == nil {
				paid, err = work.OnSignal[bool](ctx, run, "paid").Await(ctx)
			}
			if _, canceled := run.CancelRequested(); canceled && err != nil {
				if _, err := work.Do(context.WithoutCancel(ctx), run, "release", release); err != nil {
					return false, err
				}
			}
			return paid, err
		})
	}
	worktest.Run(t, setup, func(t *testing.T, c work.Registry) {
		ctx := t.Context()
		job, err := work.Submit(ctx, c, "booking", "12", work.CleanupTimeout(10*time.Minute))
		check(t, err)
		time.Sleep(time.Minute) // on the fake clock
		check(t, work.Cancel(ctx, c, job.ID, ""))
		if failure := awaitFailure(t, c, job); failure.State != registry.StateCancelled || releases != 1 {
			t.Errorf("%v, after %d releases", failure, releases)
		}
	})
}
