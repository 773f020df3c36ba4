package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// This file retains the holder of a unique or debounce key for the processes whose submissions it has
// absorbed. They may await it, and it does not name them as its cause. See spec A35.

// reliance records that a registration with a cause was merged into a holder. It is deleted with either
// process, so an ID that is used again inherits nothing, and when the cause succeeds or continues as new.
type reliance struct {
	HolderID string `codec:"1,omitempty,format=4"`
	CauseID  string `codec:"2,omitempty,format=4"`
}

// reliances is their table. Changing it creates no revision.
type reliances struct {
	byHolder, byCause tree[reliance]
	undo              *undoLog
}

func newReliances(undo *undoLog) reliances {
	return reliances{
		byHolder: newTree(func(a, b reliance) bool {
			return cmp.Or(strings.Compare(a.HolderID, b.HolderID), strings.Compare(a.CauseID, b.CauseID)) < 0
		}),
		byCause: newTree(func(a, b reliance) bool {
			return cmp.Or(strings.Compare(a.CauseID, b.CauseID), strings.Compare(a.HolderID, b.HolderID)) < 0
		}),
		undo: undo,
	}
}

func (t *reliances) put(row reliance) {
	t.byCause.Set(row)
	_, existed := t.byHolder.Set(row)
	if t.undo.active && !existed {
		t.undo.note(func() { t.remove(row) })
	}
}

func (t *reliances) remove(row reliance) {
	t.byCause.Delete(row)
	t.byHolder.Delete(row)
	if t.undo.active {
		t.undo.note(func() { t.put(row) })
	}
}

// forgetCause and forgetHolder return how many rows they have removed.
func (t *reliances) forgetCause(id string) int {
	return t.forget(t.byCause, reliance{CauseID: id}, func(row reliance) bool { return row.CauseID == id })
}

func (t *reliances) forgetHolder(id string) int {
	return t.forget(t.byHolder, reliance{HolderID: id}, func(row reliance) bool { return row.HolderID == id })
}

func (t *reliances) forget(index tree[reliance], first reliance, matches func(reliance) bool) int {
	var rows []reliance
	concrete(index).Ascend(first, func(row reliance) bool {
		if !matches(row) {
			return false
		}
		rows = append(rows, row)
		return true
	})
	for _, row := range rows {
		t.remove(row)
	}
	return len(rows)
}

// rely records that the cause of a registration, if any, has got holder in place of its own job.
func (s *state) rely(holder *process, r *registry.ProcessRegistration, command Command) {
	if s.Format < 4 {
		return
	}
	if cause := s.runningCause(r, command); cause != nil && cause.id != holder.id {
		s.reliances.put(reliance{HolderID: holder.id, CauseID: cause.id})
	}
}

// maxReliersExamined limits the search of reliedOn, so that no entry takes long to apply.
const maxReliersExamined = 1000

// reliedOn reports whether a process that relies on holder is unfinished, or is retained so that it can
// be continued. It never asks whether that one is relied on in turn, or two could retain each other for ever.
// isDue reports whether a finished root is itself due for deletion.
func (s *state) reliedOn(holder *process, isDue func(root *process) bool) (relied bool) {
	examined := 0
	concrete(s.reliances.byHolder).Ascend(reliance{HolderID: holder.id}, func(row reliance) bool {
		if row.HolderID != holder.id {
			return false
		}
		p, _ := s.processes.Get(row.CauseID)
		for p != nil && !relied {
			examined++
			root := s.rootOf(p)
			relied = examined > maxReliersExamined || !p.ended() || root != nil && (!s.treeFinished(root) || !isDue(root))
			p = s.retainingCause(root)
		}
		return !relied
	})
	return relied
}

func (s *state) treeFinished(root *process) bool {
	return root.ended() && s.trees.descendants[root.firstLife()].Running == 0
}

// dueAt is the condition of reliedOn for retention.
func (s *state) dueAt(nowMs uint64) func(root *process) bool {
	return func(root *process) bool { return s.periodElapsed(root, nowMs) }
}
