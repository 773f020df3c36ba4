package fsm

import (
	"cmp"
	"strings"

	"github.com/holdfast-registry/holdfast/registry"
)

// trees indexes the processes by parent. It is derived from the rows, so the work that is left of a
// cancellation or deletion needs no cursor to survive a leader change. See spec A34 and ADR 0034.
//
// A family is the attached children of one parent. It is identified by the parent's first
// generation, because the parent's ID may be deleted and used again.
type trees struct {
	// caused has every process that another one caused, whether or not it has a parent link.
	caused tree[causeKey]
	// children has the attached ones.
	children tree[childKey]
	// finished has those of caused that have finished, by time.
	finished tree[finishedKey]
	// copies has the lists of the copies that retries have made.
	copies tree[copyKey]
	// tasks has the processes that a spawn can replace.
	tasks tree[taskKey]
	// stopping has the families with a child to cancel, and orphaned those with a finished child
	// whose parent has been deleted.
	stopping, orphaned orderedMap[uint64, struct{}]
	// descendants holds the counts of the processes that have any, by first generation.
	descendants map[uint64]registry.TreeCounts
	// pins counts those among them that keep their tree from being deleted.
	pins map[uint64]int
	// waitBytes estimates the memory of the waits for children.
	waitBytes int
}

type causeKey struct{ causeID, id string }

// childKey orders a family so that the children to cancel come first within each stage.
type childKey struct {
	family uint64
	stage  childStage
	life   uint64
	id     string
}

type childStage uint8

const (
	stageRunning childStage = iota
	stageCleanup
	stageCompensating
	stageCanceling
	stageFinished
	// stageOpenHandler keeps a finished child from being deleted as an orphan while its failure handler is open.
	stageOpenHandler
)

func newTrees() trees {
	return trees{
		caused: newTree(func(a, b causeKey) bool {
			return cmp.Or(strings.Compare(a.causeID, b.causeID), strings.Compare(a.id, b.id)) < 0
		}),
		children: newTree(func(a, b childKey) bool {
			return cmp.Or(cmp.Compare(a.family, b.family), cmp.Compare(a.stage, b.stage), cmp.Compare(a.life, b.life), strings.Compare(a.id, b.id)) < 0
		}),
		tasks: newTree(taskKey.less), finished: newTree(finishedKey.less), copies: newTree(copyKey.less),
		stopping: newOrderedMap[uint64, struct{}](), orphaned: newOrderedMap[uint64, struct{}](),
		descendants: make(map[uint64]registry.TreeCounts), pins: make(map[uint64]int),
	}
}

// attached reports whether p belongs to its parent's tree. p may be nil.
func (p *process) attached() bool { return p != nil && p.parent != nil && !p.parent.Detached }

// causeID returns the ID of the process that caused p, or "".
func (p *process) causeID() string {
	if p.provenance.CausedBy == nil {
		return ""
	}
	return p.provenance.CausedBy.ProcessID
}

// linkedParent returns the parent of a process with a parent link, or nil if it has been deleted.
func (s *state) linkedParent(p *process) *process {
	if parent, ok := s.processes.Get(p.causeID()); ok && parent.firstLife() == p.parent.Life {
		return parent
	}
	return nil
}

// rootOf returns the root of a process's tree, or nil if that has been deleted. p may be nil.
func (s *state) rootOf(p *process) *process {
	for depth := 0; p.attached() && depth < registry.MaxTreeDepth; depth++ {
		p = s.linkedParent(p)
	}
	return p
}

// link checks that a new process may join its parent, and fills in the registry's part of the link.
func (s *state) link(r *registry.ProcessRegistration) *registry.Error {
	cause := cmp.Or(r.Provenance.CausedBy, new(registry.CausalRef))
	parent, ok := s.processes.Get(cause.ProcessID)
	if !ok {
		return notFound(cause.ProcessID)
	}
	if parent.ended() {
		return alreadyTerminal(parent)
	}
	link := *r.Parent
	link.Life, link.Depth = parent.firstLife(), 0
	link.Cleanup = link.Cleanup || link.Compensating
	link.KeyEpoch = 0
	if link.KeyID != "" {
		link.KeyID = parent.keyFor(link.KeyID)
	}
	if !link.Detached {
		link.Depth = 1
		if parent.parent != nil {
			link.Depth += parent.parent.Depth
		}
	}
	if link.Depth > registry.MaxTreeDepth {
		return overLimit(registry.CodeTooLarge, registry.MaxTreeDepth, link.Depth, registry.Fields{ProcessID: r.ID, Field: fieldDepth})
	}
	r.Parent = &link
	return nil
}

const fieldDepth = "parent.depth"

// childKey is zero unless p is attached.
func (p *process) childKey() childKey {
	if !p.attached() {
		return childKey{}
	}
	key := childKey{p.parent.Life, stageRunning, p.origin(), p.id}
	switch {
	case p.hasOpenHandler():
		key.stage = stageOpenHandler
	case p.ended():
		key.stage = stageFinished
	case p.cancellation() != nil:
		key.stage = stageCanceling
	case p.parent.Compensating:
		key.stage = stageCompensating
	case p.parent.Cleanup:
		key.stage = stageCleanup
	}
	return key
}

// moveInTrees replaces the old version of a process with the new one. Either may be nil.
func (s *state) moveInTrees(old, p *process) {
	t, some := &s.trees, either(old, p)
	t.moveInTasks(old, p)
	t.moveInCopies(old, p)
	move(t.finished, old.finishedKey(), p.finishedKey())
	t.waitBytes += p.waitMemory() - old.waitMemory()
	if key := (causeKey{some.causeID(), some.id}); key.causeID != "" && old == nil {
		t.caused.Set(key)
	} else if key.causeID != "" && p == nil {
		t.caused.Delete(key)
	}
	before, after := old.childKey(), p.childKey()
	if before != after && old != nil {
		t.children.Delete(before)
	}
	if before != after && p != nil {
		t.children.Set(after)
	}
	if s.lines.restoring { // the parent may not be loaded yet
		return
	}
	if before != after {
		s.countDescendant(old, p)
		s.reviewFamily(some.parent.Life)
	}
	if old == nil {
		return
	}
	if _, isParent := t.descendants[old.firstLife()]; isParent && (p == nil || old.ended() != p.ended() || old.cancellation() != p.cancellation() || old.life != p.life) {
		s.reviewFamily(old.firstLife())
		if p == nil {
			s.uncountDescendants(old)
			delete(t.descendants, old.firstLife())
			delete(t.pins, old.firstLife())
		}
	}
}

// restoreTrees derives what moveInTrees has skipped during a restore.
func (s *state) restoreTrees() {
	var family uint64
	s.trees.children.Scan(func(key childKey) bool {
		p, _ := s.processes.Get(key.id)
		s.countDescendant(nil, p)
		if key.family != family {
			family = key.family
			s.reviewFamily(family)
		}
		return true
	})
}

// countDescendant updates the counts of all ancestors of an attached process.
func (s *state) countDescendant(old, p *process) {
	ancestor := either(old, p)
	// The limit matters only for a damaged snapshot, whose links could form a cycle.
	for depth := 0; ancestor.attached() && depth < registry.MaxTreeDepth; depth++ {
		if ancestor = s.linkedParent(ancestor); ancestor == nil {
			return
		}
		counts := s.trees.descendants[ancestor.firstLife()]
		if old != nil {
			*countOf(&counts, old.status().State)--
		}
		if p != nil {
			*countOf(&counts, p.status().State)++
		}
		s.trees.setDescendants(ancestor, counts)
		if old.pinsTree() {
			s.trees.countPins(ancestor, -1)
		}
		if p.pinsTree() {
			s.trees.countPins(ancestor, 1)
		}
	}
}

// uncountDescendants takes those of a deleted process out of its ancestors' counts, which they can no
// longer reach. It has ancestors only if it was outgrown.
func (s *state) uncountDescendants(deleted *process) {
	gone, pins := s.trees.descendants[deleted.firstLife()], s.trees.pins[deleted.firstLife()]
	ancestor := deleted
	for depth := 0; ancestor.attached() && depth < registry.MaxTreeDepth; depth++ {
		if ancestor = s.linkedParent(ancestor); ancestor == nil {
			return
		}
		counts := s.trees.descendants[ancestor.firstLife()]
		counts.Running -= gone.Running
		counts.Completed -= gone.Completed
		counts.Failed -= gone.Failed
		counts.Cancelled -= gone.Cancelled
		counts.Abandoned -= gone.Abandoned
		s.trees.setDescendants(ancestor, counts)
		s.trees.countPins(ancestor, -pins)
	}
}

func (t *trees) setDescendants(ancestor *process, counts registry.TreeCounts) {
	t.descendants[ancestor.firstLife()] = counts
	if counts == (registry.TreeCounts{}) {
		delete(t.descendants, ancestor.firstLife())
	}
}

// pinsTree reports whether p, which may be nil, is an unfinished compensating child or has an open failure handler.
func (p *process) pinsTree() bool {
	return p.attached() && p.parent.Compensating && !p.ended() || p.hasOpenHandler()
}

func (t *trees) countPins(ancestor *process, change int) {
	family := ancestor.firstLife()
	t.pins[family] += change
	if t.pins[family] == 0 {
		delete(t.pins, family)
	}
}

// pinned reports whether not even an operator's prune may delete a finished process.
func (s *state) pinned(p *process) bool {
	return p.hasOpenHandler() || s.trees.pins[p.firstLife()] > 0 || s.isHeldLock(p)
}

func countOf(counts *registry.TreeCounts, state registry.ProcessState) *uint64 {
	switch state {
	case registry.StateCompleted:
		return &counts.Completed
	case registry.StateFailed:
		return &counts.Failed
	case registry.StateCancelled:
		return &counts.Cancelled
	case registry.StateAbandoned:
		return &counts.Abandoned
	}
	return &counts.Running
}

// eachChild visits the children of a family that are at one stage, oldest first, until visit returns
// false.
func (s *state) eachChild(family uint64, stage childStage, visit func(*process) bool) {
	s.trees.children.Ascend(childKey{family: family, stage: stage}, func(key childKey) bool {
		if key.family != family || key.stage != stage {
			return false
		}
		p, _ := s.processes.Get(key.id)
		return visit(p)
	})
}

// firstChild returns the oldest child at a stage, or nil.
func (s *state) firstChild(family uint64, stage childStage) (first *process) {
	s.eachChild(family, stage, func(p *process) bool { first = p; return false })
	return first
}

// reviewFamily updates the sets of families that the leader has work for.
func (s *state) reviewFamily(family uint64) {
	mark := func(set orderedMap[uint64, struct{}], member bool) {
		if member {
			set.Set(family, struct{}{})
		} else {
			set.Delete(family)
		}
	}
	stopping := false
	for stage := range stageFinished {
		stopping = stopping || s.needsCancel(s.firstChild(family, stage))
	}
	mark(s.trees.stopping, stopping)
	mark(s.trees.orphaned, s.isOrphan(s.firstChild(family, stageFinished)))
}

// isOrphan reports whether the parent of a child, or the generation that spawned it, has been deleted.
// child may be nil.
func (s *state) isOrphan(child *process) bool {
	if child == nil {
		return false
	}
	parent := s.linkedParent(child)
	return parent == nil || parent.outgrew(child)
}

// firstOrphan returns a finished orphan, or nil.
func (s *state) firstOrphan() *process {
	family, _, ok := s.trees.orphaned.Min()
	if !ok {
		return nil
	}
	return s.firstChild(family, stageFinished)
}

// HasOrphans reports whether a tree is partly deleted. Any [PruneProcesses] deletes more of it.
func (v View) HasOrphans() bool { return v.state.trees.orphaned.Len() > 0 }

// Root returns the root of a process's tree, or nil if either does not exist.
func (v View) Root(id string) *registry.ProcessRecord {
	p, _ := v.state.processes.Get(id)
	if root := v.state.rootOf(p); root != nil {
		return v.Process(root.id)
	}
	return nil
}

// maxActiveSearch limits the processes that TreeActive looks at. It begins with the oldest, like a claim.
const maxActiveSearch = 1000

// TreeActive reports whether a process or one of its first unfinished descendants is running, is queued, or
// has been postponed without a suspension and is due within soonMs.
func (v View) TreeActive(id string, soonMs uint64) (active bool) {
	visited := 0
	var search func(*process) bool
	search = func(p *process) bool {
		visited++
		dueSoon := p.waits() && p.ran.Parked == nil && p.ran.NotBeforeMs <= v.state.ClockMs+soonMs
		active = p.leased() || p.isDue() || dueSoon
		if !active {
			v.state.eachChild(p.firstLife(), stageRunning, search)
		}
		return !active && visited < maxActiveSearch
	}
	if root, ok := v.state.processes.Get(id); ok {
		search(root)
	}
	return active
}

// annotate fills in the fields of a record that depend on other rows.
func (s *state) annotate(record *registry.ProcessRecord, p *process) {
	record.HeldBackBy = s.heldBackBy(p)
	record.Suspect = p.suspect() && record.Runs.Parked == nil
	s.annotateKeys(record, p)
	record.Budgets, record.StepWaits = nil, s.stepWaits(p)
	for _, id := range p.budgets {
		if s.budgets.get(id) != nil { // a search may have kept a process that is gone
			record.Budgets = append(record.Budgets, s.budgetStatus(id))
		}
	}
	if counts, ok := s.trees.descendants[p.firstLife()]; ok {
		record.Descendants = new(counts)
	}
}
