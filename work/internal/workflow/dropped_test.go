package workflow_test

import (
	"context"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// forget spawns a child, and does not await it. No worker has the kind "idle".
func forget(kind, name string, opts ...work.Option) program {
	return func(ctx context.Context, f *flow) error {
		work.Spawn[string](ctx, f.run, name, kind, name, opts...)
		return nil
	}
}

// outrun leaves a branch behind as the loser of a select, without canceling it.
func outrun(p program) program {
	return func(ctx context.Context, f *flow) error {
		return errOf(work.Select(ctx, f.branch(ctx, p), work.Timer(ctx, f.run, "winner", 2*time.Second)))
	}
}

func TestDropped_FailsTheJob(t *testing.T) {
	pause := sleep("pause", 2*time.Second)
	continueAsNew := func(ctx context.Context, f *flow) error { return work.ContinueAsNew(ctx, f.run, "next") }
	unawaitedGroup := func(ctx context.Context, f *flow) error {
		work.Join(ctx, f.branch(ctx, step("a", down)))
		return nil
	}
	for name, test := range map[string]struct {
		program program
		problem string
	}{
		"step_that_has_not_started": {background(step("a", works)), "step 'a' did not start"},
		"running_step":              {sequence(background(step("a", stalls)), pause), "step 'a' was given up"},
		"step_of_inner_branch":      {sequence(background(settle(step("a", stalls))), pause), "step 'a' was given up"},
		"map":                       {background(mapOver(1, step("a", works))), "item 0 of a map did not start"},
		"failure":                   {sequence(background(step("a", down)), pause), "the service is down"},
		"failure_in_group":          {sequence(unawaitedGroup, pause), "the service is down"},
		"before_continue_as_new":    {sequence(background(step("a", stalls)), pause, continueAsNew), "step 'a' was given up"},
		"running_child":             {sequence(forget("idle", "c"), pause), "child 'c' was not awaited"},
		"failed_child":              {sequence(forget("child", "down"), pause), "child 'down' was not awaited"},
		"child_of_branch":           {sequence(background(spawn("idle", "c")), pause), "child 'c' was not awaited"},
		"child_of_winner":           {outrun(forget("idle", "c")), "child 'c' was not awaited"},
	} {
		inBubble(t, name, func(x *fixture) {
			x.start(test.program)
			x.fails(work.FailureInvalidStep, test.problem)
		})
	}
	inBubble(t, "new_child_never_starts", func(x *fixture) {
		x.start(forget("child", "works"))
		x.fails(work.FailureInvalidStep, "work.Detached")
		x.equal("the spawns", len(x.entries("spawn")), "0")
	})
	inBubble(t, "corrected_code_continues", func(x *fixture) {
		stop := x.start(sequence(step("a", works), background(step("b", works))))
		x.fails(work.FailureInvalidStep)
		stop()
		x.must(x.continueJob(registry.Continuation{}))
		x.serve(sequence(step("a", works), settle(step("b", works))))
		x.completes("")
		x.hasRun("a b")
	})
}

func TestDropped_IsNoMistake(t *testing.T) {
	pause := sleep("pause", 2*time.Second)
	cancelsChild := func(ctx context.Context, f *flow) error {
		id := work.Spawn[string](ctx, f.run, "c", "idle", "").JobID()
		return f.step(ctx, "cancel", func(ctx context.Context, f *flow) error { return work.Cancel(ctx, f.r, id, "") })
	}
	for name, p := range map[string]program{
		"losing_step":     outrun(step("a", stalls)),
		"losing_map":      outrun(mapOver(1, step("a", stalls), step("b", works))),
		"losing_group":    outrun(settle(step("a", stalls), spawn("idle", "c"))),
		"failed_loser":    sequence(outrun(sequence(sleep("later", 3*time.Second), step("a", down))), sleep("rest", time.Minute)),
		"timed_out_child": orElse(within("t", time.Second, spawn("idle", "c")), sequence()),
		"detached_child":  forget("idle", "c", work.Detached()),
		"completed_child": sequence(forget("child", "works"), pause),
		"canceled_child":  cancelsChild,
		"canceled_step":   beside(step("a", stalls), pause),
		"canceled_wait":   beside(spawn("idle", "c"), pause),
		"finished_step":   sequence(background(step("a", works)), pause),
		"unused_waits":    sequence(background(sleep("long", time.Hour)), background(receive("never")), background(ask("ok")), pause),
	} {
		inBubble(t, name, func(x *fixture) {
			x.start(p)
			x.equal("the state", x.awaitEnd().State, "completed")
			x.equal("the warnings", x.warnings(), "[]")
		})
	}
	inBubble(t, "failed_workflow", func(x *fixture) {
		x.start(sequence(background(step("a", stalls)), forget("idle", "c"), step("b", down)))
		x.fails("the service is down")
	})
}
