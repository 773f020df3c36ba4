package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkResumed looks for a child that would be continued with its parent although it may be a compensation,
// or may have been undone by one. Unlike a step, it would run whether or not the replay asks for it, so force
// does not override this. Spec 9.6.
func (p *plan) checkResumed(life *fsm.Life, j *journal.Plan, how registry.Continuation) *lifeRefusal {
	if how.From != journal.FromEnd && j.AfterChild == "" {
		return nil
	}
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
			if p.journal(child, registry.Continuation{}).KeepsResults() {
				return undoneChildRefusal(child.ID, j.AfterChild)
			}
		// Unless it keeps its cancellation, the next generation need not reach its cleanup.
		case spawned.Late || cleanup && life.Runs.Cancellation != nil && !j.KeepsCause:
			remedy := "continue it by its ID with --force, and then repeat this call"
			if how.Rerun != nil && !spawned.Unread && !cleanup {
				remedy = "add --rerun " + rules.ShellWord(spawned.Name)
			}
			return unaskedChildRefusal(child.ID, remedy)
		}
	}
	return nil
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
		"with --force, and --from if they were undone, and then repeat this call. If other children were undone too, use --from with a step before all of them, or restart. "+
		"The first step after the child's failure is %q", childID, later)
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}

func unaskedChildRefusal(childID, remedy string) *lifeRefusal {
	advice := fmt.Sprintf("would resume its child `%s`, which was spawned after a failure or cancellation and may be a compensation or fallback that is no longer needed. "+
		"If the child has to run in any case, %s. "+
		"To discard it, use --force, and --from with the step or child that failed first, or with the first that was undone; the error of a plain continue names it. "+
		"That also repeats later calls that have completed, with new idempotency keys", childID, remedy)
	return &lifeRefusal{reason: refusedUnsafe, advice: advice}
}
