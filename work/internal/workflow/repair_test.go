package workflow_test

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// failAndRepair runs a job until a step that is down has failed it.
func (x *fixture) failAndRepair(p program) {
	x.Helper()
	x.start(p)
	x.fails("down")
	x.takeRuns()
	x.repaired.Store(true)
}

func TestRepair_AfterRefund(t *testing.T) {
	order := sequence(step("reserve", works), step("charge", works), withUndo(step("ship", down), step("refund", works)))
	inBubble(t, "obstacle_is_named", func(x *fixture) {
		x.failAndRepair(order)
		x.contains(x.continueJob(registry.Continuation{}), `"refund"`, "job restart", "--force")
	})
	for how, again := range map[registry.Continuation]string{
		{From: "ship"}:    "ship",
		{From: "charge"}:  "charge ship",
		{From: "reserve"}: "charge reserve ship",
		{Restart: true}:   "charge reserve ship",
	} {
		inBubble(t, "from_"+cmp.Or(how.From, "start"), func(x *fixture) {
			x.failAndRepair(order)
			if strings.Contains(again, "reserve") { // no result is kept
				x.must(x.continueJob(how))
			} else {
				x.must(x.force(how))
			}
			x.completes("")
			x.hasRun(again)
			x.hasNewKeys(again)
		})
	}
	inBubble(t, "retry", func(x *fixture) {
		x.failAndRepair(order)
		register := func(ctx context.Context, job registry.ProcessRegistration, _ []string) (registry.ProcessRecord, error) {
			return x.r.RegisterProcess(ctx, job)
		}
		retried, err := jobs.Retry{Registry: x.r, Register: register, Again: true}.Do(x.Context(), x.id)
		x.must(err)
		x.id = retried.CopyID
		x.completes("")
		x.hasNewKeys("charge reserve ship")
	})
	inBubble(t, "bulk_skips_obstacle", func(x *fixture) {
		x.failAndRepair(order)
		bulk, err := x.r.StartBulk(x.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Code: "down"}})
		x.must(err)
		x.await("the rejection", func(work.Job) bool {
			rejections, err := x.r.ListBulkRefusals(x.Context(), bulk.ID, registry.PageRequest{})
			x.must(err)
			return strings.Contains(fmt.Sprint(rejections.Items), "needs_from")
		})
		x.hasRun("")
	})
}

func TestRepair_OwnErrorAfterFallback(t *testing.T) {
	inBubble(t, "from_end_keeps_handled_failure", func(x *fixture) {
		x.start(sequence(orElse(step("card", down), step("invoice", works)), bug(work.Fail("too_cheap", nil))))
		x.fails("too_cheap")
		x.repaired.Store(true)
		x.contains(x.continueJob(registry.Continuation{}), `"invoice"`, "--force")
		x.must(x.continueJob(registry.Continuation{From: "work.end"}))
		x.equal("the state", x.awaitEnd().State, "completed")
		x.hasRun("card invoice")
	})
}

func TestRepair_KeptResultWithAnotherInput(t *testing.T) {
	inBubble(t, "from_repeats_no_earlier_step", func(x *fixture) {
		x.failAndRepair(func(ctx context.Context, f *flow) error {
			first := f.step(ctx, "pay-1", down)
			second := f.step(ctx, "pay-2", works)
			report := f.step(ctx, "report", works, work.StepInput(first == nil))
			return cmp.Or(first, second, report)
		})
		x.must(x.continueJob(registry.Continuation{From: "work.end"}))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "`job release --lenient`", "--force", "--rerun report")
		x.must(errOf(x.r.AppendEvent(x.Context(), x.id, registry.ForcedCancelRequest(x.id, nil), nil)))
		x.fails("cancelled")
		x.must(x.continueJob(registry.Continuation{From: "report"}))
		x.completes("")
		x.hasRun("pay-1 report")
		x.hasNewKeys("report")
	})
}

func TestRepair_Waits(t *testing.T) {
	inBubble(t, "from_end_reuses_outcomes", func(x *fixture) {
		x.start(finally(step("ship", down), sequence(step("audit", works), receive("note"), ask("ok"))))
		x.signal("note", "a")
		x.answer("b")
		x.fails("down")
		x.repaired.Store(true)
		x.must(x.continueJob(registry.Continuation{From: "work.end"}))
		x.completes("a b")
		x.hasRun("audit ship ship")
		x.hasNewKeys("")
	})
	inBubble(t, "expired_question_reopens", func(x *fixture) {
		x.start(ask("ok"))
		x.fails(work.FailureNoAnswer)
		x.must(x.continueJob(registry.Continuation{}))
		x.answer("yes")
		x.completes("yes")
	})
	for name, test := range map[string]struct {
		wait        program
		offer       func(x *fixture, value any)
		result, ran string
	}{
		"signal":   {receive("works"), func(x *fixture, value any) { x.signal("works", value) }, "second", "reserve"},
		"question": {ask("works"), (*fixture).answer, "second", "reserve"},
		"child":    {spawn("child", "works"), func(*fixture, any) {}, "works", "reserve works works"},
	} {
		inBubble(t, "from_"+name, func(x *fixture) {
			x.start(sequence(step("reserve", works), test.wait, bug(work.Fail("too_cheap", nil))))
			test.offer(x, "first")
			x.fails("too_cheap")
			x.repaired.Store(true)
			x.must(x.continueJob(registry.Continuation{From: "works"}))
			test.offer(x, "second")
			x.completes(test.result)
			x.hasRun(test.ran)
		})
	}
	inBubble(t, "retry_ends_backoff", func(x *fixture) {
		x.start(step("a", failsFirst("a", work.Retry(24*time.Hour, io.EOF))))
		x.awaitSuspension()
		x.must(errOf(jobs.Retry{Registry: x.r}.Do(x.Context(), x.id)))
		x.completes("")
		x.hasRun("a a")
	})
}

func TestRepair_AtMostOnceStep(t *testing.T) {
	for ending, behave := range map[string]behavior{"failed": down, "cancelled": cancels} {
		inBubble(t, ending, func(x *fixture) {
			x.start(step("pay", behave, work.StepOnce()))
			x.fails(ending)
			x.repaired.Store(true)
			for _, from := range []string{"", "work.end", "pay"} {
				x.contains(x.continueJob(registry.Continuation{From: from}), "--include-once")
			}
			x.must(x.continueJob(registry.Continuation{IncludeOnce: true}))
			x.completes("")
			x.hasRun("pay pay")
		})
	}
}

func TestRepair_Children(t *testing.T) {
	for _, kind := range []string{"child", "plain-child"} {
		inBubble(t, kind, func(x *fixture) {
			x.failAndRepair(func(ctx context.Context, f *flow) error {
				_ = spawn(kind, "down-handled")(ctx, f)
				slow := work.Spawn[string](ctx, f.run, "slow", kind, "stalls")
				if err := spawn(kind, "down")(ctx, f); err != nil {
					return err
				}
				return f.take(ctx, slow)
			})
			x.must(errOf(work.AwaitTree(x.Context(), x.r, x.id)))
			x.must(x.continueJob(registry.Continuation{}))
			x.completes("down stalls")
			x.hasRun("down stalls")
			x.hasNewKeys("")
		})
	}
}

func TestRepair_AfterCancellation(t *testing.T) {
	inBubble(t, "step_and_question_reopen", func(x *fixture) {
		x.start(sequence(step("reserve", works), all(step("ship", cancels), ask("ok"))))
		x.fails("cancelled")
		x.must(x.continueJob(registry.Continuation{}))
		x.answer("yes")
		x.completes("yes")
		x.hasRun("reserve ship ship")
	})
	inBubble(t, "repeated_cleanup_ends_as_canceled", func(x *fixture) {
		x.start(finally(step("ship", cancels), step("release", works)))
		x.fails("cancelled")
		x.must(x.continueJob(registry.Continuation{From: "release"}))
		x.fails("cancelled", "not needed")
		x.hasRun("release release ship")
	})
}

// The first continue moves the spawn behind "late", and the second cuts between the two. Spec 17.8.
func TestRepair_KeptChildWithAnotherInput(t *testing.T) {
	inBubble(t, "diverges", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			late := sequence(sleep("pause", time.Minute), step("late", down))
			_, err := work.All(ctx, f.branch(ctx, step("early", down)), f.branch(ctx, late))
			report := work.Spawn[string](ctx, f.run, "report", "child", map[bool]string{true: "works", false: "works-anyway"}[err == nil])
			return cmp.Or(err, receive("done")(ctx, f), f.take(ctx, report))
		})
		x.awaitStep("late")
		x.awaitSuspension()
		x.signal("done", "")
		x.fails("early")
		x.must(x.force(registry.Continuation{}))
		x.fails("late")
		x.repaired.Store(true)
		x.must(x.force(registry.Continuation{From: "late"}))
		x.contains(x.failsAttempt(work.FailureReplayDiverged), "child 'report' was recorded with another input")
	})
}
