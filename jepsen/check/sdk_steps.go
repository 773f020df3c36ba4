package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
)

// checkSDKSteps checks that each step has one result, which is that of its last execution.
func checkSDKSteps(run *sdkRun) string {
	steps, executions := 0, 0
	owners := make(map[string]string)
	for _, j := range run.jobs {
		if failure := j.failedWith(rules.FailureStepChanged, rules.FailureReplayDiverged); failure != "" {
			run.violate(StepsAreKept, j, 0, "a replay failed with %s", failure)
		}
		for _, call := range j.steps() {
			steps++
			executions += len(j.reported(history.ReportExecuted, call))
			run.checkStepResult(j, call)
			run.checkStepKey(j, call, owners)
		}
	}
	return fmt.Sprintf("%d steps, %d executions", steps, executions)
}

func (run *sdkRun) checkStepResult(j *sdkJob, call string) {
	received := j.reported(history.ReportReceived, call)
	if len(received) == 0 {
		return
	}
	first := received[0]
	for _, got := range received[1:] {
		if got.Value.ID() != first.Value.ID() {
			run.violate(StepsAreKept, j, got.AtNs, "step %s gave %s to %s, and %s to %s", call, first.Value.ID(), first.Process, got.Value.ID(), got.Process)
			return
		}
	}
	recorded, ok := j.source(history.ReportReturned, call, first.Value.ID())
	if !ok {
		run.violate(StepsAreKept, j, first.AtNs, "step %s gave %q to %s, which no execution returned", call, first.Value, first.Process)
		return
	}
	// One process makes all reports of an attempt, so they are in order.
	isAfter := false
	for _, execution := range j.reported(history.ReportExecuted, call) {
		switch {
		case execution.Value.ID() == recorded.Value.ID():
			isAfter = true
		case execution.Token > recorded.Token && j.wroteLate(recorded.Token):
			run.violate(SupersededIsFenced, j, execution.AtNs, "step %s has the result %s of a superseded attempt, and not %s", call, recorded.Value.ID(), execution.Value)
		case execution.Token > recorded.Token, execution.Token == recorded.Token && isAfter:
			run.violate(StepsAreKept, j, execution.AtNs, "step %s has the result %s, but %s ran it again as %s", call, recorded.Value.ID(), execution.Process, execution.Value)
		}
	}
}

// wroteLate reports whether a write of an attempt is known to have arrived after a later one began.
func (j *sdkJob) wroteLate(token uint64) bool {
	return slices.ContainsFunc(j.reports, func(r history.Report) bool { return r.Type == history.ReportLateWrite && r.Token == token })
}

// checkStepKey checks a step's idempotency key. owners has the step of each key so far.
func (run *sdkRun) checkStepKey(j *sdkJob, call string, owners map[string]string) {
	step := "step " + call + " of " + j.Name
	executions := j.reported(history.ReportExecuted, call)
	for _, execution := range executions {
		if execution.Key != executions[0].Key {
			run.violate(KeysAreStable, j, execution.AtNs, "step %s has the key %q in %s, and %q in %s", call, executions[0].Key, executions[0].Process, execution.Key, execution.Process)
		}
		if owner, taken := owners[execution.Key]; taken && owner != step {
			run.violate(KeysAreStable, j, execution.AtNs, "step %s shares the key %q with %s", call, execution.Key, owner)
		}
		owners[execution.Key] = step
	}
}
