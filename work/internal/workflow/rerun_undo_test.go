package workflow_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// saga refunds even if the undo fails, and returns the error of its forward work.
func saga(forward, undo program) program {
	return func(ctx context.Context, f *flow) error {
		err := sequence(step("pay", works), forward)(ctx, f)
		if err != nil {
			_ = shielded(batch(undo, step("refund", works)))(ctx, f)
		}
		return err
	}
}

// failUndo runs a program until its job and children have finished, and then ends the outage.
func (x *fixture) failUndo(p program, opts ...work.Option) {
	x.Helper()
	x.start(p, opts...)
	x.must(errOf(work.AwaitTree(x.Context(), x.r, x.id)))
	x.repaired.Store(true)
	x.takeRuns()
}

// finishesUndo checks that a rerun runs only some steps, and that the job ends as before.
func (x *fixture) finishesUndo(ran string, names ...string) {
	x.Helper()
	before := x.status()
	x.must(x.continueJob(rerun(names...)))
	after := x.awaitEnd()
	x.equal("the end", fmt.Sprint(after.State, after.Code), fmt.Sprint(before.State, before.Code))
	x.hasRun(ran)
	x.hasNewKeys("")
}

func TestRerun_FailedUndo(t *testing.T) {
	ship, undo := step("ship", down), step("undo", down)
	causes := map[string]program{
		"failure":      ship,
		"cancellation": step("ship", cancels),
		"timeout":      within("deadline", time.Minute, step("ship", stalls)),
	}
	for name, forward := range causes {
		inBubble(t, "after_"+name, func(x *fixture) {
			x.failUndo(saga(forward, undo))
			x.contains(x.continueJob(registry.Continuation{}), "first finish it: `holdfast job continue job --rerun undo`")
			x.finishesUndo("undo", "undo")
			x.contains(x.continueJob(rerun("undo")), "it needs no repair")
			x.must(x.continueJob(registry.Continuation{Restart: true}))
		})
		inBubble(t, "child_after_"+name, func(x *fixture) {
			x.failUndo(saga(forward, spawn("child", "down")))
			x.finishesUndo("down", "down")
		})
	}
	inBubble(t, "joined_errors", func(x *fixture) {
		x.failUndo(finally(ship, sequence(undo, step("refund", works))))
		x.finishesUndo("refund undo", "undo")
	})
	inBubble(t, "fails_again", func(x *fixture) {
		x.failUndo(saga(ship, undo))
		x.repaired.Store(false)
		x.finishesUndo("undo", "undo")
		x.repaired.Store(true)
		x.finishesUndo("undo", "undo")
	})
	inBubble(t, "timed_out", func(x *fixture) {
		x.failUndo(saga(ship, within("patience", time.Minute, step("undo", stalls))))
		x.finishesUndo("undo", "undo")
	})
	inBubble(t, "forward_child_stays_canceled", func(x *fixture) {
		x.failUndo(saga(func(ctx context.Context, f *flow) error {
			work.Spawn[string](ctx, f.run, "flight", "child", "stalls")
			return ship(ctx, f)
		}, undo))
		x.finishesUndo("undo", "undo")
		x.must(errOf(work.AwaitTree(x.Context(), x.r, x.id)))
		x.hasRun("")
	})
	inBubble(t, "overdue_timer", func(x *fixture) {
		x.failUndo(saga(func(ctx context.Context, f *flow) error {
			work.Timer(ctx, f.run, "deadline", time.Hour)
			return ship(ctx, f)
		}, undo))
		time.Sleep(2 * time.Hour)
		err := x.continueJob(rerun("undo"))
		x.contains(err, "add --rerun deadline")
		if strings.Contains(err.Error(), "work.end") {
			x.Errorf("the advice would resume the job: %v", err)
		}
		x.finishesUndo("undo", "undo", "deadline")
	})
	inBubble(t, "second_forward_failure", func(x *fixture) {
		later := sequence(step("quote", works), step("hotel", down))
		x.failUndo(saga(func(ctx context.Context, f *flow) error {
			return errors.Join(ship(ctx, f), later(ctx, f))
		}, undo))
		x.finishesUndo("undo", "undo")
	})
	inBubble(t, "parallel_forward_failure_is_no_undo", func(x *fixture) {
		x.failUndo(saga(mapOver(2, ship, sequence(step("quote", works), step("hotel", down))), undo))
		x.contains(x.continueJob(rerun("*hotel")), "first finish it", "--rerun undo")
	})
	inBubble(t, "still_retrying", func(x *fixture) {
		x.start(saga(ship, step("undo", stalls)))
		x.awaitStep("undo")
		x.forceCancel()
		x.await("the end of the attempt", func(work.Job) bool {
			return strings.Contains(fmt.Sprint(x.continueJob(rerun("undo"))), "without --rerun")
		})
		x.repaired.Store(true)
		x.takeRuns()
		x.must(x.continueJob(registry.Continuation{}))
		x.fails("down")
		x.hasRun("refund undo")
		x.hasNewKeys("")
	})
	inBubble(t, "still_retrying_after_a_bug", func(x *fixture) {
		undo := step("undo", failsFirst("undo", work.Retry(time.Hour, io.EOF)))
		x.start(saga(sequence(bug(errPartial), ship), undo))
		x.awaitSuspension()
		x.forceCancel()
		x.repaired.Store(true)
		x.takeRuns()
		x.must(x.continueJob(registry.Continuation{}))
		x.fails("only finishes an undo")
		x.hasRun("")
	})
	inBubble(t, "bulk_skips_a_finished_undo", func(x *fixture) {
		x.failUndo(saga(ship, step("undo", works)))
		spec := registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "job"}, Rerun: rerun("undo").Rerun}
		preview, err := x.r.PreviewBulk(x.Context(), spec)
		x.must(err)
		x.equal("the skipped jobs", preview.Refused, "[{needs_from 1}]")
	})
	inBubble(t, "failure_handler", func(x *fixture) {
		x.failUndo(saga(ship, undo), work.OnFailure("cleanup"))
		x.startWorker(func(w *work.Worker) {
			work.HandleFailure(w, "cleanup", func(context.Context, *work.Run, work.FailedJob[string]) error { return nil })
		})
		var preview registry.ContinuePreview
		x.await("the end of the failure handler", func(work.Job) bool {
			var err error
			preview, err = x.r.PreviewContinue(x.Context(), x.id, rerun("undo"))
			return err == nil
		})
		x.contains(preview.Plan.Warnings, `failure handler "cleanup" runs again`)
	})
}
