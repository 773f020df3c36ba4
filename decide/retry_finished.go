package decide

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkNothingFinished rejects a copy if the job, or an earlier copy of it, has done work that the new
// copy would repeat under other idempotency keys. Spec A32.
func (p *plan) checkNothingFinished(source *fsm.Life) error {
	for _, member := range p.familyWithCalls(source) {
		if work := p.finishedWork(member); work != "" {
			text := fmt.Sprintf("a copy would repeat %s of `%s` with new idempotency keys, so a payment, for example, could be made twice. "+
				"To resume that job and keep its results, or to learn which repair is safe, use `job continue %s`. Only if all of its work may run again, use --again",
				rules.CutText(work, maxDetailBytes), member.ID, rules.ShellOperand(member.ID))
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: member.ID, Field: "again", Detail: text}, "%s", text)
		}
	}
	return nil
}

// checkNewerCopies rejects a continue if the work has since progressed in a copy or in the original. The
// job has none of those results, so it would repeat those steps under its own idempotency keys.
func (p *plan) checkNewerCopies(life *fsm.Life) *lifeRefusal {
	if p.how.Restart || journal.Overrides(p.how) {
		return nil
	}
	for _, member := range p.familyWithCalls(life) {
		if member.Life <= life.Life {
			continue
		}
		if work := p.finishedWork(member); work != "" {
			advice := fmt.Sprintf("could repeat %s of `%s` with other idempotency keys. Continue that job instead. "+
				"Only if its work may run again, add --force", rules.CutText(work, maxDetailBytes), member.ID)
			return &lifeRefusal{reason: refusedRetried, other: member.ID, forcible: true, advice: advice}
		}
	}
	return nil
}

func (p *plan) familyWithCalls(job *fsm.Life) (members []*fsm.Life) {
	p.read(func(v fsm.View) { members = v.FamilyWithCalls(originalID(job), job.Identity.Kind) })
	return members
}

// finishedWork describes the first call of a job that has succeeded or may yet succeed, or is empty. It
// names no child by its ID, which the caller's token may not show.
func (p *plan) finishedWork(job *fsm.Life) string {
	for event := range job.Events() {
		switch entry := journal.ParseShared(event); {
		case entry == nil:
		case entry.Kind == journal.KindResult || entry.Kind == journal.KindCounted:
			return fmt.Sprintf("the finished step %q", entry.Name)
		case entry.Kind == journal.KindSpawn && p.mayHaveWorked(job, entry.Child):
			return fmt.Sprintf("the work of the child %q", entry.Name)
		}
	}
	return ""
}

// mayHaveWorked is false only if a child and all of its copies have stopped without finishing anything.
func (p *plan) mayHaveWorked(parent *fsm.Life, childID string) bool {
	family := p.familyOf(p.look(childID))
	for _, child := range family {
		state := child.Status.State
		// A job that is older than the parent only has the ID of its child, and could lead back to the parent.
		if !state.Terminal() || state == registry.StateCompleted || child.First <= parent.First || p.finishedWork(child) != "" {
			return true
		}
	}
	return len(family) == 0
}
