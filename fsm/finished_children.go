package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file finds the children that have finished since a time, so that a parent which polls for them
// does not visit all of its children.

type finishedKey struct {
	causeID   string
	endedAtMs uint64
	id        string
}

func (a finishedKey) less(b finishedKey) bool {
	return cmp.Or(cmp.Compare(a.causeID, b.causeID), cmp.Compare(a.endedAtMs, b.endedAtMs), cmp.Compare(a.id, b.id)) < 0
}

// finishedKey is zero unless p, which may be nil, is finished and has a cause.
func (p *process) finishedKey() finishedKey {
	if p == nil || !p.ended() || p.causeID() == "" {
		return finishedKey{}
	}
	return finishedKey{p.causeID(), p.endedAtMs(), p.id}
}

// finishedSince returns the sorted IDs of the processes that causeID has caused, and that finished at or after ms.
// It returns false if there are more than a page may examine, or if the cause or the time is missing.
func (s *state) finishedSince(causeID string, ms uint64) (ids []string, ok bool) {
	if causeID == "" || ms == 0 {
		return nil, false
	}
	s.trees.finished.Ascend(finishedKey{causeID: causeID, endedAtMs: ms}, func(key finishedKey) bool {
		if key.causeID != causeID {
			return false
		}
		ids = append(ids, key.id)
		return len(ids) <= registry.MaxPageExamined
	})
	if len(ids) > registry.MaxPageExamined {
		return nil, false
	}
	slices.Sort(ids)
	return ids, true
}

// ChildrenFinishedSince visits the children that have finished since a position, and perhaps some just
// before it. It returns false if it cannot tell which they are.
func (v View) ChildrenFinishedSince(parentID string, since Position, visit func(id string, failed bool)) bool {
	ids, ok := v.state.finishedSince(parentID, since.ClockMs)
	for _, id := range ids {
		p, _ := v.state.processes.Get(id)
		visit(id, !p.succeeded())
	}
	return ok && since.ClockMs <= v.state.ClockMs
}
