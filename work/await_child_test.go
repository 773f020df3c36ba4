package work_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

func TestAwaitChildren_FailsIfAnyChildNeedsTheParentsSerialKey(t *testing.T) {
	var r work.Registry
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(ctx context.Context, run *work.Run, _ any) (time.Time, error) {
			return work.Timer(ctx, run, "nap", time.Minute).Await(ctx)
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) ([]int, error) {
			_, err := work.SubmitAll(ctx, r, []work.Submission{
				{Kind: "child", Options: []work.Option{work.ID("blocked"), work.CausedBy(run.ID()), work.Serial("k")}},
				{Kind: "child", Options: []work.Option{work.ID("free"), work.CausedBy(run.ID())}},
			})
			if err != nil {
				return nil, err
			}
			return work.AwaitChildren[int](ctx, run, "blocked", "free")
		})
	}, func(t *testing.T, memory work.Registry) {
		r = memory
		submit(t, r, "parent", nil, work.Serial("k"))
		mustFail(t, r, "parent", work.FailureCannotWait)
	})
}

func TestAwaitChild_EachGoroutineWakesTheJob(t *testing.T) {
	for _, ids := range [][2]string{{"a", "b"}, {"b", "a"}} {
		first, second := ids[0], ids[1]
		t.Run(first+" finishes first", func(t *testing.T) {
			var r work.Registry
			worktest.Run(t, func(w *work.Worker) {
				work.Handle(w, "child", func(ctx context.Context, run *work.Run, _ any) (any, error) {
					return work.OnSignal[any](ctx, run, "go").Await(ctx)
				})
				work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (int, error) {
					_, err := work.Do(ctx, run, "submit", func(ctx context.Context) ([]work.Job, error) {
						return work.SubmitAll(ctx, r, []work.Submission{
							{Kind: "child", Options: []work.Option{work.ID(first), work.CausedBy(run.ID())}},
							{Kind: "child", Options: []work.Option{work.ID(second), work.CausedBy(run.ID())}},
						})
					})
					if err != nil {
						return 0, err
					}
					return 1, group(ctx, func(ctx context.Context) error {
						if _, err := work.AwaitChild[any](ctx, run, first); err != nil {
							return err
						}
						_, err := work.Do(ctx, run, "start the second", func(ctx context.Context) (any, error) {
							return nil, work.Signal(ctx, r, second, "go", nil)
						})
						return err
					}, func(ctx context.Context) error {
						_, err := work.AwaitChild[any](ctx, run, second)
						return err
					})
				})
			}, func(t *testing.T, memory work.Registry) {
				r = memory
				submit(t, r, "parent", nil)
				time.Sleep(time.Hour) // until its suspension is confirmed
				check(t, work.Signal(t.Context(), r, first, "go", nil))
				mustResult(t, r, "parent", 1)
			})
		})
	}
}

func TestAwaitChild_EachGoroutineWakesAHandlerWithoutNamedCalls(t *testing.T) {
	var r work.Registry
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			return work.OnSignal[any](ctx, run, "go").Await(ctx)
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			for _, id := range []string{"first", "second"} {
				if _, err := work.Submit(ctx, r, "child", nil, work.ID(id), work.CausedBy(run.ID())); err != nil {
					return 0, err
				}
			}
			return 1, group(ctx, func(ctx context.Context) error {
				time.Sleep(50 * time.Millisecond) // simulated: the other goroutine waits first
				if _, err := work.AwaitChild[any](ctx, run, "first"); err != nil {
					return err
				}
				_ = work.Signal(ctx, r, "second", "go", nil) // a replay finds it finished
				return nil
			}, func(ctx context.Context) error {
				_, err := work.AwaitChild[any](ctx, run, "second")
				return err
			})
		})
	}, func(t *testing.T, memory work.Registry) {
		r = memory
		submit(t, r, "parent", nil)
		time.Sleep(time.Hour)
		check(t, work.Signal(t.Context(), r, "first", "go", nil))
		mustResult(t, r, "parent", 1)
	})
}
