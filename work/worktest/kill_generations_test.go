package worktest_test

import (
	"context"
	"testing"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestKillPoints_CoverEveryGeneration(t *testing.T) {
	// repeated has the steps that some kill has made run twice, by kind and generation.
	repeated := map[[2]any]bool{}
	worktest.RunWithKills(t, func(t *testing.T, r work.Registry, start worktest.Start) {
		ran := map[[2]any]bool{}
		step := func(ctx context.Context, run *work.Run, kind string, generation int) (int, error) {
			return work.Do(ctx, run, "charge", func(context.Context) (int, error) {
				key := [2]any{kind, generation}
				if ran[key] {
					repeated[key] = true
				}
				ran[key] = true
				return generation, nil
			})
		}
		start(func(w *work.Worker, _ work.Registry) {
			work.HandleWith(w, "child", func(ctx context.Context, run *work.Run, generation int) (int, error) {
				return step(ctx, run, "child", generation)
			})
			work.HandleWith(w, "poller", func(ctx context.Context, run *work.Run, generation int) (int, error) {
				if _, err := step(ctx, run, "poller", generation); err != nil {
					return 0, err
				}
				if _, err := work.Spawn[int](ctx, run, "page", "child", generation).Await(ctx); err != nil || generation == 2 {
					return generation, err
				}
				return 0, work.ContinueAsNew(ctx, run, generation+1)
			})
		})
		job, err := work.Submit(t.Context(), r, "poller", 1)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := work.Await[int](t.Context(), r, job.ID); err != nil {
			t.Fatal(err)
		}
	})
	if len(repeated) != 4 {
		t.Errorf("of two steps in each of two generations, the kills repeated only %v", repeated)
	}
}
