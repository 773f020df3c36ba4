package decide

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file is about children whose parent has started over, by a restart, a --from or a copy, and so
// spawns new ones in their place. Spec 9.6.

// checkSuperseded rejects a spawned job whose work another one does instead. A bulk operation has a
// stricter rule in handlerOf, and with From an operator has decided.
func (p *plan) checkSuperseded(life *fsm.Life) *lifeRefusal {
	if p.careful || p.how.From != "" {
		return nil
	}
	// A cleanup belongs to the generation that has spawned it.
	for child := life; child.Parent != nil && child.Parent.Name != "" && !child.Parent.Cleanup; {
		parent := p.parentOf(child)
		if parent == nil {
			break
		}
		if discardedSince(parent, child.First) && p.replaces(parent, child) {
			return &lifeRefusal{reason: refusedReplaced, other: parent.ID}
		}
		if state := parent.Status.State; state.Terminal() && state != registry.StateCompleted {
			if rival := p.look(p.rivalOf(parent)); rival != nil && p.replaces(rival, child) {
				return &lifeRefusal{reason: refusedReplaced, other: rival.ID}
			}
		}
		child = parent
	}
	return nil
}

// discardedSince reports whether a restart or a --from has discarded steps of a process after a revision.
// Continuing as new also begins with an empty journal, but repeats no work.
func discardedSince(life *fsm.Life, revision uint64) bool {
	for i, past := range life.PastLives {
		next := life.Life
		if i+1 < len(life.PastLives) {
			next = life.PastLives[i+1].Life
		}
		switch {
		case next < revision:
		case past.AsNew:
			return false
		case past.Epoch > revision:
			return true
		}
	}
	return false
}

// replaces reports whether a job has spawned another child under the name of this one, or still may.
func (p *plan) replaces(job, child *fsm.Life) bool {
	// Only a job has this event type. What another process does with its children is unknown.
	if !slices.ContainsFunc(job.EventTypes, func(t registry.ProcessEventType) bool { return t.Name == rules.EventProgress }) {
		return false
	}
	spawned := p.factsOf(job).spawned
	if _, kept := spawned[child.ID]; kept {
		return false
	}
	for _, other := range spawned {
		if other.Name == child.Parent.Name {
			return true
		}
	}
	return job.Status.State != registry.StateCompleted && job.Status.State != registry.StateCancelled
}

// repairedChildWarning names a child that the next generation spawns again although a repair of its
// own has completed it, or is empty. That is what a restart means, but the operator may not expect it.
func (p *plan) repairedChildWarning(life *fsm.Life, j *journal.Plan) string {
	for _, id := range j.Replaced {
		child := p.look(id)
		repaired := func(past registry.PastLife) bool { return !past.AsNew && past.ContinuedAtMs >= life.EndedAtMs }
		if child != nil && child.Status.State == registry.StateCompleted && slices.ContainsFunc(child.PastLives, repaired) {
			return rules.CutText(fmt.Sprintf("a restart or continue repeats the work of the child `%s`, which was repaired and had completed", id), maxDetailBytes)
		}
	}
	return ""
}
