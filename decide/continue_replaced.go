package decide

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file is about children whose parent has started over, by a restart, a --from or a copy, and so
// spawns new ones in their place. The state machine marks an old child when that happens. Spec 9.6.

// checkSuperseded rejects a spawned job whose work another one does instead. An operator can override
// that, but not for a whole bulk operation.
func (p *plan) checkSuperseded(life *fsm.Life) *lifeRefusal {
	if journal.Overrides(p.how) && !p.careful {
		return nil
	}
	if refusal := p.checkAncestry(life); refusal != nil {
		return refusal
	}
	return p.checkReplacement(life)
}

// checkAncestry rejects a job if it or an ancestor is marked as replaced, or may yet be.
func (p *plan) checkAncestry(life *fsm.Life) *lifeRefusal {
	for child := life; child != nil; child = p.parentOf(child) {
		switch cause := child.Provenance.CausedBy; {
		case cause == nil:
			return nil
		case child.ReplacedBy != "" && p.careful:
			return &lifeRefusal{reason: refusedHandled, other: child.ReplacedBy}
		case child.ReplacedBy == cause.ProcessID:
			return &lifeRefusal{reason: refusedDropped, other: child.ReplacedBy}
		case child.ReplacedBy != "":
			return &lifeRefusal{reason: refusedReplaced, other: child.ReplacedBy}
		case child.Parent == nil && rules.IsNumberedCopy(child.ID, cause.ProcessID): // it shares the fate of its original
		case !respawnable(child): // a cleanup is still owed
			return nil
		case !p.careful: // handlerOf has a stricter rule
			if job := p.respawnerOf(child); job != nil {
				return &lifeRefusal{reason: refusedRespawning, other: job.ID}
			}
		}
	}
	return nil
}

// respawnerOf returns the job that has started over and may yet spawn a child again, or nil. A repair in
// the meantime would run beside the new child.
func (p *plan) respawnerOf(child *fsm.Life) *fsm.Life {
	parent := p.parentOf(child)
	if parent == nil {
		return nil
	}
	if rules.Epoch(parent.Life, parent.PastLives) > child.First && p.respawns(parent, child) {
		return parent
	}
	if state := parent.Status.State; state.Terminal() && state != registry.StateCompleted {
		if rival := p.look(p.rivalOf(parent)); rival != nil && p.respawns(rival, child) {
			return rival
		}
	}
	return nil
}

// respawns reports whether a job may spawn another child under the name of this one, or has done so
// without leaving a mark: before format 4, or after this one had completed.
func (p *plan) respawns(job, child *fsm.Life) bool {
	if !job.IsJob || job.Round != child.ParentRound {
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

// checkReplacement rejects a child whose work another process is doing or has done. If the others have
// failed too, the operator may repair any of the parents. An override for a parent decides nothing about this.
func (p *plan) checkReplacement(child *fsm.Life) *lifeRefusal {
	switch other := p.replacementOf(child); {
	case other == "":
		return nil
	case p.careful:
		return &lifeRefusal{reason: refusedHandled, other: other}
	default:
		return &lifeRefusal{reason: refusedReplaced, other: other}
	}
}

// droppedChildren returns the children that may undo results which the next generation keeps.
func (p *plan) droppedChildren(life *fsm.Life, j *journal.Plan) (children []*fsm.Life) {
	for _, id := range j.DroppedCompensations() {
		if child := p.look(id); child != nil && journal.CheckChild(life.ID, &child.ProcessRecord) == nil {
			children = append(children, child)
		}
	}
	return children
}

// droppedSince returns the value for [fsm.NextLife.DropsSince].
func (p *plan) droppedSince(life *fsm.Life, j *journal.Plan) uint64 {
	if children := p.droppedChildren(life, j); len(children) > 0 {
		return children[0].First
	}
	return 0
}

// checkDropped rejects a continue that discards a running compensation, because nothing would stop it.
func (p *plan) checkDropped(life *fsm.Life, j *journal.Plan) *lifeRefusal {
	for _, child := range p.droppedChildren(life, j) {
		for _, member := range p.familyOf(child) {
			if !member.Status.State.Terminal() {
				advice := "is still running, and may undo results that this continue keeps. Cancel it or let it finish. If it has undone steps, use --from with the first of those"
				return &lifeRefusal{reason: refusedRunning, child: member.ID, advice: advice}
			}
		}
	}
	return nil
}

// isNumberedCopy leaves out a copy that the caller may not register, which the state machine rejects.
func isNumberedCopy(ctx context.Context, job *registry.ProcessRegistration) bool {
	cause := job.Provenance.CausedBy
	if cause == nil || job.Parent != nil || !rules.IsNumberedCopy(job.ID, cause.ProcessID) {
		return false
	}
	caller := registry.OptionsFrom(ctx).Caller
	return caller == nil || caller.MayUse(job.Identity.Kind)
}

// proposeCopies proposes a decision that calls checkCopy.
func (r *Registry) proposeCopies(ctx context.Context, decide Decision) (result fsm.Result, err error) {
	// A rejection does not pass through the log, so it needs a read barrier.
	if err := r.log.Read(ctx, func(fsm.View) {}); err != nil {
		return result, err
	}
	err = r.serializeRepair(ctx, func() error {
		result, err = r.propose(ctx, decide)
		return err
	})
	return result, err
}

// checkCopy rejects a numbered copy of a job that is replaced, without which an ancestor has proceeded, or
// whose finished work the copy would repeat. The leader decides this, so that it holds for every client.
func (r *Registry) checkCopy(ctx context.Context, records Records, job *registry.ProcessRegistration) error {
	machine, err := machineOf(records)
	if err != nil {
		return err
	}
	var source *fsm.Life
	machine.Read(func(v fsm.View) { source = v.SourceOfCopy(job) })
	if source == nil {
		return nil
	}
	plan := r.newPlan(ctx, machine.Read, registry.Continuation{})
	if refusal := cmp.Or(plan.checkSuperseded(source), plan.checkHandled(source)); refusal != nil {
		return supersededCopyError(source, refusal)
	}
	return plan.checkNothingFinished(source)
}

func supersededCopyError(source *fsm.Life, refusal *lifeRefusal) error {
	text := fmt.Sprintf("a copy of `%s` %s. If the work is still needed, use --again", source.ID, refusal.supersededText())
	return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{ProcessID: source.ID, Field: "again", Detail: text}, "%s", text)
}

// superseded reports whether the rejection is from checkSuperseded or checkHandled.
func (r *lifeRefusal) superseded() bool {
	return slices.Contains([]string{refusedReplaced, refusedRespawning, refusedDropped, refusedHandled}, r.reason)
}

func (r *lifeRefusal) supersededText() string {
	switch r.reason {
	case refusedHandled:
		return "could do work that was undone or replaced, because `" + r.other + "` has proceeded without it. Repair that process instead"
	case refusedReplaced:
		return "would duplicate work, because `" + r.other + "` has taken its place"
	case refusedDropped:
		return "may undo work that is still needed, because `" + r.other + "` was continued without this compensation and has kept earlier results. It is still owed only if what it undoes was discarded and has run again"
	}
	return "would duplicate work, because `" + r.other + "` has started over and spawns its children again. Repair only that process"
}

// repairedChildWarning names a child that the next generation spawns again although a repair of its
// own is running or has completed, or is empty. That is what a restart means, but the operator may not
// expect it.
func (p *plan) repairedChildWarning(life *fsm.Life, j *journal.Plan) string {
	for _, id := range slices.Concat(j.Replaced, j.ReplacedDetached) {
		for _, member := range p.familyOf(p.look(id)) {
			if jobs.RepairedSince(&member.ProcessRecord, life.EndedAtMs) {
				text := fmt.Sprintf("a restart or continue repeats the work of the child `%s`, which was repaired and had completed or was running", member.ID)
				return rules.CutText(text, maxDetailBytes)
			}
		}
	}
	return ""
}
