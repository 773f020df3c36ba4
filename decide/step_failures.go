package decide

import (
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// stepEffect returns what an append changes in the job's failing steps and warnings. It is nil for
// an ordinary step, whose command therefore does not grow. Spec 9.8.
//
// An outcome settles the steps that are listed when it is decided. A worker waits for the append
// of a retry before it runs the step again, so the list has every retry that precedes the outcome.
func stepEffect(records Records, body *fsm.AppendEvent) *fsm.StepEffect {
	if body.EventType != rules.EventStep || body.Replay == nil || body.Refusal != nil {
		return nil
	}
	switch effect := journal.EffectOf(&registry.ProcessEvent{EventType: body.EventType, ReplayKey: body.Replay.Key, Payload: body.Payload}); {
	case effect.Failing != nil && effect.Failing.Path != "":
		// The replay key bounds the path. It is not cut, because outcomes are matched against it.
		retry := effect.Failing
		return &fsm.StepEffect{Failing: &registry.StepFailure{
			Step: retry.Path.String(), Attempts: retry.Attempts,
			Code:    rules.CutText(retry.Error.Code, registry.MaxStepFailureMessageBytes),
			Message: rules.CutText(retry.Error.Message, registry.MaxStepFailureMessageBytes),
		}}
	case effect.Warning != "":
		return &fsm.StepEffect{Warning: rules.CutText(effect.Warning, registry.MaxWarningBytes)}
	case effect.Settled != "":
		var settled []string
		failing := failingStepsOf(records, body.ProcessID)
		for i := range failing {
			if step := failing[i].Step; journal.Within(step, effect.Settled) && !slices.Contains(settled, step) {
				settled = append(settled, step)
			}
		}
		if child := rules.CutText(effect.FailedChild, registry.MaxIDBytes); settled != nil || child != "" || effect.RequiresHints {
			return &fsm.StepEffect{Settled: settled, FailedChild: child, RequiresHints: effect.RequiresHints}
		}
	}
	return nil
}

// failingStepsOf is [fsm.Machine.FailingSteps] for the records of a decision. In a batch it adds
// the retries of earlier operations. Some of those may not be listed in the end, which is harmless:
// settling a step that is not listed changes nothing.
func failingStepsOf(records Records, processID string) []registry.StepFailure {
	switch records := records.(type) {
	case *fsm.Machine:
		failing := records.FailingSteps(processID)
		return failing
	case *batchRecords:
		failing := failingStepsOf(records.Records, processID)
		return append(slices.Clip(failing), records.retried[processID]...)
	}
	return nil
}
