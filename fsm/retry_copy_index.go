package fsm

import (
	"cmp"
	"iter"
	"slices"
	"strconv"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file indexes the copies of a job by what a retry asks about them, so that a new copy need not
// visit all earlier ones. The index follows from the rows.

// copyList names some of the copies of a job. They are ordered by ID, unless the name has another order.
type copyList string

const (
	allCopies          copyList = "all"
	rivalCopies        copyList = "running or completed"
	blockingCopies     copyList = "failure job or open handler"
	handledCopies      copyList = "has a failure handler"
	onceStepCopies     copyList = "at-most-once step"
	onceJobCopies      copyList = "at-most-once job"
	copiesWithCalls    copyList = "unsuccessful with a recorded call"
	newestUnsuccessful copyList = "unsuccessful"
	newestWithInbox    copyList = "unsuccessful with an inbox"
	highestNumbers     copyList = "numbered"
	// requestedCopies is followed by the replay key of a request for a retry.
	requestedCopies copyList = "request "
	// childrenOfCopies has no copies, but the children that they have spawned.
	childrenOfCopies copyList = "children"
)

type copyKey struct {
	list    copyList
	causeID string
	// rank orders a list, the highest first.
	rank uint64
	id   string
}

func (a copyKey) less(b copyKey) bool {
	return cmp.Or(cmp.Compare(a.list, b.list), cmp.Compare(a.causeID, b.causeID), cmp.Compare(b.rank, a.rank), cmp.Compare(a.id, b.id)) < 0
}

// copyKeys returns the entries of p, which may be nil, except those of its first skipped events.
func (p *process) copyKeys(skipped int) (keys []copyKey) {
	if p == nil {
		return nil
	}
	addIf := func(member bool, list copyList, rank uint64) {
		if member {
			keys = append(keys, copyKey{list, p.causeID(), rank, p.id})
		}
	}
	addIf(p.parent != nil && strings.Contains(p.causeID(), rules.RetryMark), childrenOfCopies, 0)
	if !strings.Contains(p.id, rules.RetryMark) || !p.retryCopy() { // the first test spares most jobs an allocation
		return keys
	}
	if p.parent != nil { // a child with the ID of a copy needs the same care
		keys = append(keys, copyKey{childrenOfCopies, p.id, 0, p.id})
	}
	addIf(true, allCopies, 0)
	addIf(!p.unsuccessful(), rivalCopies, 0)
	addIf(p.failureOf() != nil || p.hasOpenHandler(), blockingCopies, 0)
	addIf(p.common.OnFailure != "", handledCopies, 0)
	addIf(p.ranOnce, onceStepCopies, 0)
	addIf(p.common.Disposition == registry.OwnerBound && (p.firstStarted != nil || p.past != nil), onceJobCopies, 0)
	addIf(p.unsuccessful() && p.hasRecordedCall(), copiesWithCalls, p.life)
	addIf(p.unsuccessful(), newestUnsuccessful, p.life)
	addIf(p.unsuccessful() && p.inbox != nil, newestWithInbox, p.life)
	number, err := strconv.ParseUint(strings.TrimPrefix(p.id, p.causeID()+rules.RetryMark), 10, 63)
	addIf(err == nil && rules.IsNumberedCopy(p.id, p.causeID()), highestNumbers, number)
	for _, e := range p.events[skipped:] {
		if e.EventType == registry.EventResumed {
			addIf(e.ReplayKey != "", requestedCopies+copyList(e.ReplayKey), 0)
		}
	}
	return keys
}

func (p *process) hasRecordedCall() bool {
	for _, e := range p.events {
		if e.EventType == rules.EventStep && !strings.HasPrefix(e.ReplayKey, rules.NoteKey) {
			return true
		}
	}
	return false
}

// FamilyWithCalls returns those of a job and its copies that have recorded a call and did not succeed.
func (v View) FamilyWithCalls(originalID, kind string) (members []*Life) {
	for p := range v.state.retryFamily(originalID, kind, copiesWithCalls) {
		if p.unsuccessful() && p.hasRecordedCall() {
			members = append(members, v.Life(p.id))
		}
	}
	return members
}

// moveInCopies replaces the old version of a process with the new one. Either may be nil.
func (t *trees) moveInCopies(old, p *process) {
	// Within a generation, events are only appended, or removed from the end by a rollback.
	sharedEvents := 0
	if old != nil && p != nil && old.life == p.life {
		sharedEvents = min(len(old.events), len(p.events))
	}
	before, after := old.copyKeys(sharedEvents), p.copyKeys(sharedEvents)
	if slices.Equal(before, after) {
		return
	}
	for _, key := range before {
		t.copies.Delete(key)
	}
	for _, key := range after {
		t.copies.Set(key)
	}
}

// copiesIn iterates over a list, which may have copies of another kind or of a deleted job.
func (s *state) copiesIn(list copyList, originalID string) iter.Seq[*process] {
	return func(yield func(*process) bool) {
		s.trees.copies.Ascend(copyKey{list: list, causeID: originalID, rank: never}, func(key copyKey) bool {
			if key.list != list || key.causeID != originalID {
				return false
			}
			p, _ := s.processes.Get(key.id)
			return yield(p)
		})
	}
}

// CopiesHaveChildren reports whether a copy of a job may have spawned a child. The index knows nothing
// of such trees, so a retry then has to visit every copy.
func (v View) CopiesHaveChildren(originalID string) (found bool) {
	prefix := originalID + rules.RetryMark
	v.state.trees.copies.Ascend(copyKey{list: childrenOfCopies, causeID: prefix, rank: never}, func(key copyKey) bool {
		found = key.list == childrenOfCopies && strings.HasPrefix(key.causeID, prefix)
		return false
	})
	return found
}

// MayHaveSpawned is false if no process that a job has caused is its child. It visits none of its copies.
func (v View) MayHaveSpawned(id string) bool {
	prefix, examined := id+rules.RetryMark, 0
	found := v.CopiesHaveChildren(id)
	for _, first := range []string{"", prefix + "\xff"} { // no ID has that byte
		v.state.trees.caused.Ascend(causeKey{id, first}, func(key causeKey) bool {
			if found || key.causeID != id || strings.HasPrefix(key.id, prefix) {
				return false
			}
			p, _ := v.state.processes.Get(key.id)
			examined++
			found = p.parent != nil || examined == registry.MaxPageExamined
			return true
		})
	}
	return found
}

// DecisiveCopies returns the IDs of the few copies on which a retry depends, unless
// [View.CopiesHaveChildren]. requestKey is the replay key that records the request. An ID may be repeated.
func (v View) DecisiveCopies(originalID, kind, requestKey string) (ids []string) {
	for _, list := range []copyList{rivalCopies, onceStepCopies, onceJobCopies, requestedCopies + copyList(requestKey)} {
		for p := range v.state.retryFamily(originalID, kind, list) {
			if p.id != originalID {
				ids = append(ids, p.id)
				break
			}
		}
	}
	for p := range v.state.copiesIn(highestNumbers, originalID) {
		return append(ids, p.id)
	}
	return ids
}
