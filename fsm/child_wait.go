package fsm

import (
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file suspends a process until its children finish, and records that it has read a child's
// failure. A child names its parent, so the wait needs no index. See spec A34.

const (
	fieldChildren    = "parking.children"
	fieldFailedChild = "child"
)

// checkChildWaits reports whether one of the conditions is already met. A deleted child counts as
// one that has failed.
func (s *state) checkChildWaits(p *process, waits []registry.ChildWait) (met bool, _ *registry.Error) {
	for _, wait := range waits {
		finished := 0
		for _, id := range wait.ProcessIDs {
			child, ok := s.processes.Get(id)
			if ok && child.causeID() != p.id {
				return false, refuse(registry.CodeInvalidArgument, registry.Fields{ProcessID: id, Field: fieldChildren}).Refusal
			}
			if !ok || child.ended() {
				finished++
				met = met || wait.Any || wait.FailFast && (!ok || !child.succeeded())
			}
		}
		met = met || finished == len(wait.ProcessIDs)
	}
	return met, nil
}

// withoutFinished drops the finished children from the front of each condition, and reports whether
// it dropped any. Each child is thus looked at about once, in whatever order they finish. A process
// that has taken the ID of a deleted child is dropped too, because its end would not wake the parent.
func (s *state) withoutFinished(parentID string, waits []registry.ChildWait) (rest []registry.ChildWait, changed bool) {
	rest = slices.Clone(waits)
	for i := range rest {
		for ids := &rest[i].ProcessIDs; len(*ids) > 0; *ids, changed = (*ids)[1:], true {
			if child, ok := s.processes.Get((*ids)[0]); ok && !child.ended() && child.causeID() == parentID {
				break
			}
		}
	}
	return rest, changed
}

// wakeParent resumes the parent of a child that has finished, if that meets one of its conditions.
func (s *state) wakeParent(child *process) {
	if child.causeID() == "" {
		return
	}
	old, ok := s.processes.Get(child.causeID())
	if !ok || old.ran == nil || old.ran.Parked == nil {
		return
	}
	rest, changed := s.withoutFinished(old.id, old.ran.Parked.Children)
	met := false
	for i, wait := range old.ran.Parked.Children {
		_, awaited := slices.BinarySearch(wait.ProcessIDs, child.id)
		met = met || len(rest[i].ProcessIDs) == 0 || awaited && (wait.Any || wait.FailFast && !child.succeeded())
	}
	p := *old
	switch {
	case met:
		p.wake()
	case changed:
		runs := p.runs()
		runs.Parked = new(*runs.Parked)
		runs.Parked.Children = rest
		p.setRuns(runs)
	default:
		return
	}
	s.put(old, &p)
}

// readChild returns the child whose failure an event records, or nil if there is none.
func (s *state) readChild(parent *process, effect *StepEffect) *process {
	if effect == nil || effect.FailedChild == "" || effect.FailedChild == parent.id {
		return nil
	}
	if child, ok := s.processes.Get(effect.FailedChild); ok && child.causeID() == parent.id {
		return child
	}
	return nil
}

// markFailureRead records on a child that its parent may act on its failure. The new revision makes
// a continue that was planned without this fact decide again.
func (s *state) markFailureRead(childID string) {
	old, _ := s.processes.Get(childID)
	if old.runs().FailureRead {
		return
	}
	p := *old
	runs := p.runs()
	runs.FailureRead = true
	p.setRuns(runs)
	p.revision = s.Revision
	s.noteChange(&p, registry.ChangeUpdated, 0)
	s.put(old, &p)
}
