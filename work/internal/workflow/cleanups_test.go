package workflow_test

import (
	"context"
	"io"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestCleanup(t *testing.T) {
	never, undo, pause := receive("never"), step("undo", works), sleep("pause", 2*time.Second)
	escalate := orElse(within("inner", 10*time.Second, receive("released")), step("escalate", works))
	awaitsPayment := func(ctx context.Context, f *flow) error {
		payment := f.branch(context.WithoutCancel(ctx), step("pay", cancels))
		if f.take(ctx, payment) == nil {
			return nil
		}
		ctx = context.WithoutCancel(ctx)
		if err := f.take(ctx, payment); err != nil {
			return err
		}
		return f.step(ctx, "refund", works)
	}
	checkStories(t, map[string]story{
		"canceled_in_step":         {program: withUndo(step("a", cancels), undo), want: "cancelled [a undo]"},
		"canceled_while_suspended": {program: withUndo(never, undo), client: cancelWhenSuspended, want: "cancelled [undo]"},
		"swallowed_cancellation":   {program: orElse(never, sequence()), client: cancelWhenSuspended, want: "cancelled []"},
		"suspends_in_defer":        {program: finally(step("a", down), sequence(pause, undo)), want: "failed [a undo]"},
		"branch_after_return":      {program: sequence(background(finally(never, undo)), pause), want: "completed [undo]"},
		"awaits_shielded_branch":   {program: awaitsPayment, want: "cancelled [pay refund]"},
		"bug_spares_other_items":   {program: orElse(shielded(mapOver(1, bug(io.EOF), undo)), sequence()), want: "completed [undo]"},
		"canceled_while_branch_cleans_up": {
			program: sequence(background(finally(never, step("release", cancels))), pause),
			want:    "cancelled [release]", wantPlain: "completed [release]",
		},
		"every_branch_with_timeouts_and_children": {
			program: all(receive("fast"), all(finally(never, sequence(escalate, spawn("child", "works"), undo)))),
			client:  cancelWhenSuspended, want: "cancelled [escalate undo works]",
		},
		"outlasts_outer_timeout": {
			program: orElse(within("outer", 5*time.Second, sequence(shielded(escalate), never)), step("late", works)),
			want:    "completed [escalate late]",
		},
		"map_starts_no_further_item": {
			program: mapOver(1, withUndo(step("a", cancels), undo), shielded(step("b", works))),
			want:    "cancelled [a undo]",
		},
	})
}

func TestCleanup_Warnings(t *testing.T) {
	ignoresErrors := func(ctx context.Context, f *flow) error {
		for never := work.OnSignal[string](ctx, f.run, "never"); ; {
			_, _ = never.Await(ctx)
		}
	}
	for name, test := range map[string]struct {
		program      program
		ran, warning string
	}{
		"canceled_context":         {orElse(step("a", cancels), step("teardown", works)), "a", "step 'teardown' did not start"},
		"failed_cleanup":           {withUndo(step("a", cancels), step("undo", down)), "a undo", "cleanup_failed"},
		"failed_cleanup_joined":    {finally(step("a", cancels), step("undo", down)), "a undo", "cleanup_failed"},
		"failed_cleanup_of_branch": {all(step("a", cancels), withUndo(receive("never"), step("undo", down))), "a undo", "the service is down"},
		"failed_cleanup_of_loser":  {race(step("a", works), finally(receive("never"), step("undo", down))), "a undo", "the service is down"},
		"failed_cleanup_of_item":   {mapOver(2, step("a", cancels), withUndo(receive("never"), step("undo", down))), "a undo", "the service is down"},
		"timed_out_cleanup":        {race(step("a", works), finally(receive("never"), within("t", time.Second, step("undo", stalls)))), "a undo", "cleanup_failed"},
		"successful_cleanup":       {within("t", time.Second, mapOver(1, finally(receive("never"), step("undo", works)))), "undo", "[]"},
		"endless_loop":             {sequence(background(ignoresErrors), step("a", works)), "a", "keeps making calls"},
	} {
		inBubble(t, name, func(x *fixture) {
			x.start(test.program)
			x.awaitEnd()
			x.hasRun(test.ran)
			x.contains(x.warnings(), test.warning)
		})
	}
}

func TestCleanup_NotWhenOnlyTheAttemptEnds(t *testing.T) {
	stalled := finally(step("a", stalls), step("undo", works))
	for code, option := range map[string]work.Option{"timeout": work.Timeout(5 * time.Second), "attempt_timeout": work.AttemptTimeout(5 * time.Second)} {
		inBubble(t, code, func(x *fixture) {
			stop := x.start(stalled, option, work.Attempts(1))
			x.fails(code)
			stop()
			x.hasRun("a")
		})
	}
	inBubble(t, "abandoned", func(x *fixture) {
		x.start(stalled)
		x.awaitStep("a")
		x.must(errOf(x.r.RequestProcessAbandon(x.Context(), x.id, registry.AbandonRequest{RequestedBy: "operator", RequestedAtMs: 1}, nil)))
		x.fails("abandoned")
		x.hasRun("a")
	})
	inBubble(t, "shutdown_keeps_late_result", func(x *fixture) {
		p := finally(step("a", func(ctx context.Context, _ *flow) error {
			<-ctx.Done()
			return nil
		}), step("undo", works))
		stop := x.start(p)
		x.awaitStep("a")
		stop()
		x.hasRun("a")
		x.serve(p)
		x.completes("")
		x.hasRun("undo")
	})
	inBubble(t, "panic", func(x *fixture) {
		x.start(withUndo(sequence(step("a", works), func(_ context.Context, f *flow) error {
			if f.run.Attempt() == 1 {
				panic("a bug")
			}
			return nil
		}, step("b", works)), step("undo", works)))
		x.completes("")
		x.hasRun("a b")
	})
}

// branchGoroutines counts the goroutines of all workflows.
func branchGoroutines() int {
	synctest.Wait()
	dump := make([]byte, 1<<20)
	return strings.Count(string(dump[:runtime.Stack(dump, true)]), "workflow.runBranch(")
}

func TestSuspension(t *testing.T) {
	inBubble(t, "deferred_functions_run_without_their_calls", func(x *fixture) {
		var deferred atomic.Int64
		x.start(func(ctx context.Context, f *flow) error {
			defer deferred.Add(1)
			return finally(finally(receive("go"), step("inner", works)), spawn("child", "works"))(ctx, f)
		})
		x.awaitSuspension()
		x.equal("the deferred functions", deferred.Load(), "1")
		x.equal("the spawns", x.entries(journal.KindSpawn), "[]")
		x.hasRun("")
		x.signal("go", "gone")
		x.completes("gone works")
		x.hasRun("inner works")
	})
	inBubble(t, "recover_sees_nothing", func(x *fixture) {
		x.start(sequence(func(ctx context.Context, f *flow) error {
			defer func() { f.equal("the recovered value", recover(), "<nil>") }()
			return receive("go")(ctx, f)
		}, step("after", works)))
		x.awaitSuspension()
		x.hasRun("")
		x.signal("go", "gone")
		x.completes("gone")
	})
	inBubble(t, "panic_in_defer_is_only_logged", func(x *fixture) {
		x.start(func(ctx context.Context, f *flow) error {
			defer func() { f.note(f.notes[0]) }() // there is no note before the signal
			return receive("go")(ctx, f)
		})
		x.equal("the failures", x.awaitSuspension().Runs.Failures, "0")
		x.hasLogged("index out of range")
		x.signal("go", "gone")
		x.completes("gone gone")
	})
	inBubble(t, "no_goroutine_is_left", func(x *fixture) {
		waits := numbered(20, func(name string) program { return finally(receive(name), step("undo", works)) })
		x.start(all(step("slow", takes(time.Second)), mapOver(10, waits...)))
		x.awaitStep("slow")
		x.equal("the goroutines of the running job", branchGoroutines(), "13")
		x.awaitSuspension()
		x.equal("the goroutines of the suspended job", branchGoroutines(), "0")
		x.cancel()
		x.fails("cancelled")
		x.equal("the goroutines of the finished job", branchGoroutines(), "0")
	})
}
