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
func TestSecondPass_FindsOwnResults(t *testing.T) {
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

// The replay for a late call must wait for it even if it only just missed the quiet time. Otherwise
// the job waits for ever for the reply to a request that it has not sent.
func TestSecondPass_WaitsForBarelyLateCall(t *testing.T) {
	var requested atomic.Bool
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "job", func(ctx context.Context, run *work.Run, _ any) (any, error) {
			var both sync.WaitGroup
			var requestErr, replyErr error
			both.Go(func() { _, replyErr = work.OnSignal[any](ctx, run, "reply").Await(ctx) })
			both.Go(func() {
				time.Sleep(600 * time.Millisecond)
				_, requestErr = work.Do(ctx, run, "request", func(context.Context) (any, error) { requested.Store(true); return nil, nil })
			})
			both.Wait()
			return nil, cmp.Or(requestErr, replyErr)
		})
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "job", nil, work.ID("job"))
		time.Sleep(10 * time.Second)
		if !requested.Load() {
			t.Error("the job was suspended before it sent its request")
		}
	})
}
