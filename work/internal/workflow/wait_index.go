package workflow

import (
	"cmp"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// A workflow gets an index after more than maxWideChecks checks of over maxNarrowWaits waits each. Fewer
// checks cost less than the index. It is dropped below minIndexedWaits, where children are read singly.
const (
	maxNarrowWaits  = 32
	maxWideChecks   = 4
	minIndexedWaits = 8
)

// waitIndex keeps a [jobs.WaitIndex] up to date, so that an input need not check all waits. Spec 17.4.
type waitIndex struct {
	*jobs.WaitIndex
	ids    map[awaitedCall]uint32
	groups map[*Future]uint32
	lastID uint32
	// unindexed has the waiters that the agenda has to visit, since the index may lack some of their waits.
	unindexed []*waiter
	// newChildren have yet to be looked up, and endedChildren to be reported to the index.
	newChildren, endedChildren []string
	hasHadChildren             bool
}

// indexWaits moves the waits of a wide workflow from its agenda to the index. Their starts are stored, and
// none has a pending outcome.
func (a *Attempt) indexWaits(plan *agenda) *agenda {
	w := a.live
	if w.index != nil && w.index.Len()+len(plan.waits) < minIndexedWaits {
		a.dropIndex()
		return a.newAgenda()
	}
	if len(plan.waits) > maxNarrowWaits {
		w.wideChecks++
	}
	if w.wideChecks <= maxWideChecks {
		return plan
	}
	if w.index == nil {
		w.index = &waitIndex{WaitIndex: jobs.NewWaitIndex(), ids: map[awaitedCall]uint32{}, groups: map[*Future]uint32{}}
		for element := w.waiters.Front(); element != nil; element = element.Next() {
			w.index.unindexed = append(w.index.unindexed, element.Value.(*waiter))
		}
	}
	w.index.unindexed = slices.DeleteFunc(w.index.unindexed, func(waiting *waiter) bool { return w.addToIndex(waiting.futures, nil) })
	return a.newAgenda()
}

// dropIndex makes the attempt check all waits at once.
func (a *Attempt) dropIndex() {
	a.live.index = nil
	a.live.wideChecks, a.checkAtMs = 0, 0
}

// unindexedCalls is like [Workflow.awaitedCalls], without those in the index.
func (w *Workflow) unindexedCalls() (calls []awaitedCall) {
	if w.index == nil {
		return w.awaitedCalls()
	}
	w.index.unindexed = slices.DeleteFunc(w.index.unindexed, func(waiting *waiter) bool { return waiting.woken })
	for _, waiting := range w.index.unindexed {
		calls = appendAwaited(calls, waiting.futures, nil)
	}
	return slices.DeleteFunc(calls, func(c awaitedCall) bool { return w.index.ids[c] > 0 })
}

// addToIndex returns false if it has left out a wait that depends on more than time, signals and children.
func (w *Workflow) addToIndex(futures []*Future, group *Future) bool {
	defersSignals := group.defersSignals()
	cannotIndex := func(f *Future) bool {
		c := f.call
		return c != nil && !c.Done() && (c.Kind == journal.KindQuestion || c.job != nil || c.item.isHeld() || defersSignals && c.Kind == journal.KindListen)
	}
	complete := !slices.ContainsFunc(futures, cannotIndex)
	skipsGroup := group != nil && !complete
	for _, f := range futures {
		switch {
		case f.Done():
		case f.call == nil:
			complete = w.addToIndex(f.members, f) && complete
		case f.call.Kind != journal.KindResult && !skipsGroup && !cannotIndex(f):
			w.index.add(w.journal.Journal, awaitedCall{f.call, group})
		}
	}
	return complete
}

func (x *waitIndex) add(j *journal.Journal, c awaitedCall) {
	if x.ids[c] > 0 {
		return
	}
	x.lastID++
	x.ids[c] = x.lastID
	wait := jobs.IndexedWait{ID: x.lastID, Path: c.Path}
	if c.group != nil {
		x.groups[c.group] = cmp.Or(x.groups[c.group], math.MaxUint32-x.lastID) // the agenda's groups count up from 1
		wait.Group, wait.Settle = x.groups[c.group], c.group.settles
	}
	x.Add(j, wait)
	if c.Kind == journal.KindSpawn {
		x.newChildren = append(x.newChildren, j.Start(c.Path).Child)
		x.hasHadChildren = true
	}
}

// prune removes the waits for a future and its members that have ended. x may be nil.
func (x *waitIndex) prune(f, group *Future) {
	if x == nil {
		return
	}
	for _, member := range f.members {
		if !member.Done() { // or it has been pruned already
			x.prune(member, f)
		}
	}
	if c := (awaitedCall{f.call, group}); f.Done() || group == nil && len(f.waiters) == 0 || group != nil && !group.isAwaited() {
		x.Remove(x.ids[c])
		delete(x.ids, c)
	}
}

// readIndexed is like [Attempt.readWaits] for the indexed waits that were ready first, and the others.
func (a *Attempt) readIndexed(others []awaitedCall, next *outlook) ([]*jobs.WorkflowWait, uint64, error) {
	x := a.live.index
	finished, nowMs, err := a.host.Refresh(append(x.newChildren, a.childrenOf(others)...), x.AwaitedChildren() > 0)
	if err != nil {
		return nil, 0, err
	}
	ended := append(x.endedChildren, a.host.NewlyFinished()...)
	x.newChildren, x.endedChildren = nil, nil
	for _, id := range ended {
		switch child := finished[id]; {
		case child == nil: // it was continued
		case child.EndedAtMs > nowMs:
			x.endedChildren = append(x.endedChildren, id)
		default:
			x.ChildFinished(id, child.Failed())
		}
	}
	waits := x.Earliest(a.Journal, nowMs, func(path journal.Path) (wait jobs.WorkflowWait) {
		a.checkWait(&wait, a.live.calls[path], finished, nowMs)
		return wait
	})
	next.addWithTimer(x.Condition(), nowMs)
	next.indexedChildren = x.AwaitedChildren() > 0
	return append(waits, a.statesOf(others, finished, nowMs)...), nowMs, nil
}
