package decide

import (
	"cmp"
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkResumed looks for a child that would be continued with its parent although it may be a compensation,
// or may have been undone by one. Unlike a step, it would run whether or not the replay asks for it. A job
// without a version gets a warning instead. Spec 9.6.
func (p *plan) checkResumed(life *fsm.Life, j *journal.Plan, how registry.Continuation) (warning string, _ *lifeRefusal) {
	if u := j.Tolerated; u != nil {
		warning = fmt.Sprintf("a continue has discarded failed steps that began after %q had failed: check that they undid or replaced nothing: %q", u.Failure, u.Later)
	}
	if how.From != journal.FromEnd && j.AfterChild == "" {
		return rules.CutText(warning, registry.MaxWarningBytes), nil
	}
	versioned := life.Runs.HandlerVersion > 0
	// Like addChildren, stop after a full command once the family is partly continued. The other children
	// are checked by the commands that continue them.
	resumed, checked := false, 0
	for _, spawned := range childrenInOrder(j) {
		if checked == maxStepProcesses {
			break
		}
		child := p.look(spawned.ID)
		if !p.resumesSpawned(life, j, spawned, child) {
			resumed = resumed || child != nil && p.leavesOut(child)
			continue
		}
		if resumed {
			checked++
		}
		cleanup := child.Parent != nil && child.Parent.Cleanup
		switch {
		case j.AfterChild != "":
			if !p.journal(child, registry.Continuation{}).KeepsResults() {
				continue
			}
			if versioned {
				return "", undoneChildRefusal(child.ID, j.AfterChild)
			}
			warning = cmp.Or(warning, fmt.Sprintf("a continue has kept the results of the child `%s` and discarded %q: check that this had not undone them", child.ID, j.AfterChild))
		// Unless it keeps its cancellation, the next generation need not reach its cleanup.
		case spawned.Late || cleanup && life.Runs.Cancellation != nil && j.KeptCause == "":
			if versioned || spawned.Late && cleanup {
				remedy := "continue it by its ID, and then repeat this call"
				if how.Rerun != nil && !spawned.Unread && !cleanup {
					remedy = "add --rerun " + rules.ShellWord(spawned.Name)
				}
				return "", unaskedChildRefusal(child.ID, remedy)
			}
			warning = cmp.Or(warning, fmt.Sprintf("a continue has resumed the child `%s`, which was spawned after a failure or cancellation: cancel it if it is a compensation or fallback", child.ID))
		}
	}
	return rules.CutText(warning, registry.MaxWarningBytes), nil
}

// resumesSpawned reports whether addChildren would start a new generation of a spawned child.
func (p *plan) resumesSpawned(parent *fsm.Life, j *journal.Plan, spawned journal.SpawnedChild, child *fsm.Life) bool {
	switch {
	case child == nil || spawned.Name == "" || journal.CheckChild(parent.ID, &child.ProcessRecord) != nil:
		return false
	case p.planned[child.ID] || p.leavesOut(child):
		return false
	case !child.Status.State.Terminal() || child.Status.State == registry.StateCompleted:
		return false
	}
	return !spawned.Unread || stoppedWithParent(child, spawned, j.FailedSinceMs)
}

func undoneChildRefusal(childID, later string) *lifeRefusal {
	advice := fmt.Sprintf("would keep the results of its child `%s`, which may have been undone since. First continue that child by its ID, "+
		"with --from if they were undone, and then repeat this call. If other children were undone too, use --from with a step before all of them, or restart. "+
		"The first step after the child's failure is %q", childID, later)
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}

func unaskedChildRefusal(childID, remedy string) *lifeRefusal {
	advice := fmt.Sprintf("would resume its child `%s`, which was spawned after a failure or cancellation and may be a compensation or fallback that is no longer needed. "+
		"If the child has to run in any case, %s. "+
		"To discard it, use --from with the step or child that failed first, or with the first that was undone; the error of a plain continue names it. "+
		"That also repeats later calls that have completed, with new idempotency keys", childID, remedy)
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}
