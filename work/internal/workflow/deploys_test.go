package workflow_test

import (
	"context"
	"io"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// deploy serves a workflow that runs body, awaits two signals, and returns the version of its job.
func (x *fixture) deploy(body program, version int) (stop func()) {
	noteVersion := func(_ context.Context, f *flow) error {
		f.note(f.run.HandlerVersion())
		return nil
	}
	p := sequence(body, receive("go"), step("d", works, work.StepInput(version)), receive("end"), noteVersion)
	return x.serve(p, work.HandlerVersion(version))
}

// Covers G14.
func TestDeploy(t *testing.T) {
	a, b, c := step("a", works), step("b", works), step("c", works, work.StepInput(20))
	gap, added := sleep("gap", time.Millisecond), step("new", works)
	original := sequence(all(a, b), gap, c)
	otherInput := sequence(all(a, b), gap, step("c", works, work.StepInput(21)))
	inserted, removed := sequence(added, original), sequence(all(a, b), gap)
	guarded := func(ctx context.Context, f *flow) error {
		if f.run.HandlerVersion() >= 2 {
			return inserted(ctx, f)
		}
		return original(ctx, f)
	}
	// begin leaves a job of the original code, which is about to be woken.
	begin := func(x *fixture) {
		x.submit()
		stop := x.deploy(original, 1)
		x.awaitSuspension()
		stop()
		x.hasRun("a b c")
		x.signal("go", "")
	}
	finish := func(x *fixture, body program, version int) {
		x.deploy(body, version)
		x.signal("end", "")
		x.completes("1")
	}

	for name, test := range map[string]struct {
		body     program
		version  int
		warnings string
	}{
		"unchanged":               {original, 1, "[]"},
		"reordered_within_turn":   {sequence(all(all(b), a), gap, c), 1, "[]"},
		"other_duration":          {sequence(all(a, b), sleep("gap", time.Hour), c), 1, "[]"},
		"added_timeout":           {within("t", time.Minute, original), 1, "[]"},
		"guarded_by_version":      {guarded, 2, "[]"},
		"other_input_and_version": {otherInput, 2, "step 'c' was recorded with another input, by version 1"},
	} {
		inBubble(t, "compatible/"+name, func(x *fixture) {
			begin(x)
			finish(x, test.body, test.version)
			x.hasRun("d")
			x.contains(x.warnings(), test.warnings)
		})
	}

	for name, test := range map[string]struct {
		body    program
		message string
	}{
		"renamed":              {all(a, added), "expected step 'b' in turn 0, but found step 'new' in turn 0"},
		"inserted":             {inserted, "but found step 'new' in turn 0. After a deploy, raise the version and branch"},
		"inserted_before_wait": {sequence(original, added), "expected signal 'go' in turn 4, but found step 'new'"},
		"removed":              {removed, "expected step 'c' in turn 3, but found signal 'go'"},
		"removed_timer":        {sequence(all(a, b), c), "but found step 'c' in turn 2"},
		"made_sequential":      {sequence(a, b), "expected step 'b' in turn 0, but found no further call"},
		"other_input":          {otherInput, "raise the version. Read settings, times and random values inside a step"},
		"new_error":            {bug(io.EOF), "has returned the error: EOF"},
		"new_final_error":      {bug(work.Fail("invalid", io.EOF)), "has returned the error"},
	} {
		inBubble(t, "rolled_back/"+name, func(x *fixture) {
			begin(x)
			stop := x.deploy(test.body, 1)
			x.contains(x.failsAttempt(work.FailureReplayDiverged), test.message, "--lenient", "job restart")
			stop()
			finish(x, original, 1)
			x.hasRun("d")
		})
	}

	for name, body := range map[string]program{"other_input": otherInput, "inserted": inserted, "removed": removed} {
		inBubble(t, "lenient/"+name, func(x *fixture) {
			begin(x)
			x.update(registry.ProcessUpdate{Lenient: true})
			finish(x, body, 1)
			x.contains(x.warnings(), work.FailureReplayDiverged)
			x.equal("the runs of recorded steps", x.runsOf("a")+x.runsOf("b")+x.runsOf("c"), "3")
		})
	}

	// An old job passes between both versions, and a new one stays with the new workers.
	inBubble(t, "rolling", func(x *fixture) {
		begin(x)
		stop := x.deploy(guarded, 2)
		x.awaitSuspension()
		newer := &fixture{T: x.T, r: x.r, id: "newer"}
		newer.submit()
		newer.awaitSuspension()
		stop()
		newer.signal("go", "")
		newer.signal("end", "")
		finish(x, original, 1)
		x.contains(x.warnings(), "step 'd' was recorded with another input, by version 2")
		x.equal("the attempts of the new job", newer.status().Runs.Attempts, "1")
		x.deploy(guarded, 2)
		newer.completes("2")
	})

	inBubble(t, "converted_kind", func(x *fixture) {
		plain := sequence(receive("go"), step("plain", works))
		x.submit()
		stop := x.servePlain(plain)
		x.awaitSuspension()
		stop()
		x.startWorker(func(w *work.Worker) {
			work.Handle(w, "job", x.handler(plain))
			work.HandleWorkflow(w, "job", x.handler(added))
		})
		x.signal("go", "")
		x.completes("")
		x.hasRun("plain")
		x.id = "newer"
		x.submit()
		x.completes("")
		x.hasRun("new")
	})
}
