package fsm

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file records on a child that it has been replaced. A job that starts over spawns its children
// again, under new IDs. The old ones must not be repaired, whatever becomes of that job. See spec 9.6.
//
// Processes that do the same work have the same task. That of a child is a hash of its parent's task and
// round and of its name, and a copy has the task of its source. So a spawn finds the children that it
// replaces with one lookup, even if their parent has been deleted, and a restart visits no child.

// lineage is stored from format 4. Its zero value fits a process that has not been part of a repair.
type lineage struct {
	// Task is 0 if it follows from the registration. See [process.task].
	Task uint64 `codec:"1,omitempty,format=4"`
	// Round counts how often the job has continued as new. That gives it new work under the same names.
	Round uint64 `codec:"2,omitempty,format=4"`
	// ParentRound is the round in which the parent spawned it.
	ParentRound uint64 `codec:"3,omitempty,format=4"`
	// ReplacedBy is the child that has started in its place, or its parent if it was a compensation for
	// results that the parent has retained.
	ReplacedBy string `codec:"4,omitempty,format=4"`
}

func (l *lineage) value() lineage {
	if l == nil {
		return lineage{}
	}
	return *l
}

func (l *lineage) memory() int {
	if l == nil {
		return 0
	}
	return 48 + len(l.ReplacedBy)
}

// setLineage leaves the memory estimate to the caller.
func (p *process) setLineage(l lineage) {
	if l == p.lineage.value() {
		return
	}
	p.details = new(*p.details)
	p.lineage = nil
	if l != (lineage{}) {
		p.lineage = new(l)
	}
}

// isJob goes by an event type that only jobs have. What another process does with its children is unknown.
func (p *process) isJob() bool {
	return slices.ContainsFunc(p.common.EventTypes, func(t registry.ProcessEventType) bool { return t.Name == rules.EventProgress })
}

// respawnable excludes a cleanup, which belongs to the generation that has spawned it.
func (p *process) respawnable() bool {
	return p.parent != nil && p.parent.Name != "" && !p.parent.Cleanup
}

// task identifies the work of a process. For the processes of older formats, see assignTasks.
func (p *process) task() uint64 {
	switch task := p.lineage.value().Task; {
	case task != 0:
		return task
	case p.respawnable():
		return childTask(p.parent.Life, 0, p.parent.Name)
	}
	return p.firstLife()
}

func childTask(parentTask, round uint64, name string) uint64 {
	text := binary.BigEndian.AppendUint64(nil, parentTask)
	text = binary.BigEndian.AppendUint64(text, round)
	sum := sha256.Sum256(append(text, name...))
	return binary.BigEndian.Uint64(sum[:])
}

type taskKey struct {
	task uint64
	id   string
}

func (a taskKey) less(b taskKey) bool {
	return cmp.Or(cmp.Compare(a.task, b.task), strings.Compare(a.id, b.id)) < 0
}

// replaceable reports whether p, which may be nil, is a child or copy that may yet be repaired.
func (p *process) replaceable() bool {
	return p != nil && !p.succeeded() && (p.respawnable() || p.lineage.value().Task != 0)
}

// moveInTasks replaces the old version of a process with the new one.
func (t *trees) moveInTasks(old, p *process) {
	before, after := old.replaceable(), p.replaceable()
	if before && after && old.lineage.value().Task == p.lineage.value().Task {
		return
	}
	if before {
		t.tasks.Delete(taskKey{old.task(), old.id})
	}
	if after {
		t.tasks.Set(taskKey{p.task(), p.id})
	}
}

// assignTasks gives the replaceable grandchildren of an older format the task that they would have got
// in format 4. Their default task follows from their parent's generation, so no later spawn would find it.
func (s *state) assignTasks() {
	known := make(map[string]uint64)
	var taskOf func(p *process) uint64
	taskOf = func(p *process) uint64 {
		if task, ok := known[p.id]; ok {
			return task
		}
		task := p.task()
		if p.respawnable() {
			if parent := s.linkedParent(p); parent != nil && parent.respawnable() && parent.isJob() {
				task = childTask(taskOf(parent), 0, p.parent.Name)
				known[p.id] = task
			}
		}
		return task
	}
	var keys []taskKey
	s.trees.tasks.Ascend(taskKey{}, func(key taskKey) bool {
		keys = append(keys, key)
		return true
	})
	for _, key := range keys {
		old, _ := s.processes.Get(key.id)
		if task := taskOf(old); task != key.task {
			s.changeLineage(old, lineage{Task: task})
		}
	}
}

// joinLineage gives a process that is not stored yet its task, and marks the children that it replaces.
func (s *state) joinLineage(p *process) {
	switch {
	case s.Format < 4:
	case p.respawnable():
		s.joinAsChild(p, s.linkedParent(p))
	case p.parent == nil && p.originalID() != p.id:
		if source := s.sourceOf(p); source != nil {
			p.setLineage(lineage{Task: source.task(), Round: source.lineage.value().Round})
		}
	}
}

func (s *state) joinAsChild(p, parent *process) {
	if !parent.isJob() {
		p.setLineage(lineage{Task: p.firstLife()})
		return
	}
	l := lineage{ParentRound: parent.lineage.value().Round}
	if parent.task() != parent.firstLife() || l.ParentRound > 0 {
		l.Task = childTask(parent.task(), l.ParentRound, p.parent.Name)
	}
	p.setLineage(l)
	s.markReplaced(p.id, s.sameTask(p, func(other *process) bool {
		// Two paths can have one name. The parent has discarded nothing since it spawned such a sibling.
		return other.causeID() != parent.id || other.firstLife() < parent.epoch()
	}))
}

// sourceOf returns the process that a copy was made from, which the copy does not name: the newest
// unsuccessful member of its family, preferably with the same input.
func (s *state) sourceOf(p *process) *process {
	var newest, sameInput *process
	input := p.Registration().Input.Metadata
	for other := range s.retryFamily(p.causeID(), p.common.Identity.Kind, newestUnsuccessful) {
		if sameInput != nil && other.life <= sameInput.life {
			break
		}
		if !other.unsuccessful() {
			continue
		}
		if newest == nil || other.life > newest.life {
			newest = other
		}
		if bytes.Equal(other.Registration().Input.Metadata, input) {
			sameInput = other
		}
	}
	return cmp.Or(sameInput, newest)
}

// sameTask returns the wanted replaceable processes that have the task of p.
func (s *state) sameTask(p *process, wanted func(*process) bool) (others []*process) {
	task := p.task()
	s.trees.tasks.Ascend(taskKey{task: task}, func(key taskKey) bool {
		if key.task != task {
			return false
		}
		if other, _ := s.processes.Get(key.id); wanted(other) {
			others = append(others, other)
		}
		return true
	})
	return others
}

// markReplaced gives no new revision, because no record shows the mark.
func (s *state) markReplaced(by string, children []*process) {
	for _, old := range children {
		l := old.lineage.value()
		l.ReplacedBy = by
		s.changeLineage(old, l)
	}
}

func (s *state) changeLineage(old *process, l lineage) {
	p := *old
	p.setLineage(l)
	p.bytes += p.lineage.memory() - old.lineage.memory()
	s.put(old, &p)
}

// inheritLineage passes the lineage on to a generation that an operator starts. A replaced child that
// runs again takes its place back.
func (s *state) inheritLineage(old, p *process) {
	l := old.lineage.value()
	if l.ReplacedBy != "" {
		l.ReplacedBy = ""
		s.markReplaced(old.id, s.sameTask(old, func(other *process) bool { return other.originalID() != old.originalID() }))
	}
	p.setLineage(l)
}

// dropCompensations marks the children that a parent has spawned since a revision.
func (s *state) dropCompensations(parent *process, since uint64) {
	var children []*process
	s.trees.caused.Ascend(causeKey{causeID: parent.id}, func(key causeKey) bool {
		if key.causeID != parent.id {
			return false
		}
		if child, _ := s.processes.Get(key.id); child.parent != nil && child.firstLife() >= since && !child.succeeded() {
			children = append(children, child)
		}
		return true
	})
	s.markReplaced(parent.id, children)
}
