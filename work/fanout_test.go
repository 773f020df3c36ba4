package work_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
	"github.com/holdfast-registry/holdfast/work/worktest"
)

// TestFanOut_ManyChildrenShareOneWait: five run at a time, and the last one is not the last
// to end.
func TestFanOut_ManyChildrenShareOneWait(t *testing.T) {
	const children, atATime = 200, 5
	var r work.Registry
	starts, splits, ran := 0, 0, make(chan int, 2*children)
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(_ context.Context, _ *work.Run, i int) (int, error) {
			time.Sleep(time.Duration(1+i%7) * time.Second)
			ran <- i
			if i == 3 {
				return 0, work.Fail("odd", nil)
			}
			return 2 * i, nil
		})
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			starts++
			ids, err := work.Do(ctx, run, "split", func(ctx context.Context) ([]string, error) {
				splits++
				var ids []string
				var all []work.Submission
				for i := range children {
					ids = append(ids, fmt.Sprint(run.ID(), "-", i))
					all = append(all, work.Submission{Kind: "child", Input: i, Options: []work.Option{work.ID(ids[i])}})
				}
				jobs, err := work.SubmitAll(ctx, r, all)
				for i, job := range jobs {
					if job.ID != ids[i] {
						t.Errorf("job %d is %s", i, job.ID)
					}
				}
				return ids, err
			})
			if err != nil {
				return 0, err
			}
			results, err := work.AwaitChildren[int](ctx, run, ids...)
			var failure *work.Failure
			if !errors.As(err, &failure) {
				return 0, err
			}
			if failure.Code != "odd" || failure.JobID != ids[3] {
				t.Errorf("the failure is %v", failure)
			}
			total := 0
			for _, result := range results {
				total += result
			}
			return total, nil
		})
	}, func(t *testing.T, memory work.Registry) {
		r = memory
		submit(t, r, "parent", nil)
		mustResult(t, r, "parent", children*(children-1)-2*3)
	}, work.WithConcurrency(atATime))
	if starts > 1+atATime || splits != 1 || len(ran) != children {
		t.Errorf("the parent started %d times and split the work %d times, and %d children ran", starts, splits, len(ran))
	}
}

// TestSubmitAll_StopsAtAnError, and may be called again.
func TestSubmitAll_StopsAtAnError(t *testing.T) {
	worktest.Run(t, func(w *work.Worker) {
		work.Handle(w, "child", func(_ context.Context, _ *work.Run, i int) (int, error) { return i, nil })
	}, func(t *testing.T, r work.Registry) {
		submit(t, r, "child", 7)
		var all []work.Submission
		for i := range 1000 {
			all = append(all, work.Submission{Kind: "child", Input: i, Options: []work.Option{work.ID(fmt.Sprint("c", i))}})
		}
		all[2].Options = []work.Option{work.ID("child")} // which has another input
		jobs, err := work.SubmitAll(t.Context(), r, all)
		if !errors.Is(err, registry.ErrAlreadyExists) || jobs[2].ID != "" || jobs[999].ID != "" {
			t.Errorf("%+v, %+v, %v", jobs[2], jobs[999], err)
		}
		all[2].Options = nil
		jobs, err = work.SubmitAll(t.Context(), r, all)
		check(t, err)
		for _, i := range []int{0, 2, 999} {
			mustResult(t, r, jobs[i].ID, i)
		}
	})
}
