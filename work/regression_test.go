package work_test

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// The tests in this file are reduced from failures of the property tests.

// A slow goroutine makes the worker replay the handler within one attempt. That replay must find the
// top-level results that the same attempt has recorded.
func TestSecondPassFindsOwnResults(t *testing.T) {
	var runs atomic.Int32
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			if _, err := work.Do(ctx, run, "charge", func(context.Context) (int32, error) { return runs.Add(1), nil }); err != nil {
				return nil, err
			}
			var slow sync.WaitGroup
			var slowErr error
			slow.Go(func() {
				time.Sleep(50 * time.Millisecond)
				_, slowErr = work.Do(ctx, run, "notify", func(context.Context) (bool, error) { return true, nil })
			})
			_, err := work.Timer(ctx, run, "pause", 5*time.Second).Await(ctx)
			slow.Wait()
			return nil, cmp.Or(err, slowErr)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "job", nil, work.ID("job"))
		_, err := work.Await[any](aDay(t), r, "job")
		check(t, err)
		if runs.Load() != 1 {
			t.Errorf("the step ran %d times, want 1", runs.Load())
		}
	})
}
