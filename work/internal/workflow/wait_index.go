package workflow

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// This file finds what was ready first among many waits, without looking at all of them for each input.
// Only a signal or the end of a child makes a wait ready sooner than its last check has said. So it is
// enough to check the waits that those concern, and then the front of a queue. Spec 17.4.

// An attempt builds an index after more than maxWideLooks checks of over maxNarrowWaits waits each. Fewer
// checks cost less than the index.
const (
	maxNarrowWaits = 32
	maxWideLooks   = 4
)

// waitIndex lasts until its attempt is about to be suspended, which takes a look at all waits.
type waitIndex struct {
	attempt *Attempt
	// unindexed has the waiters that the agenda has to visit: new ones, and those that fail [canIndex].
	unindexed []*waiter
	lanes     map[laneKey]*lane
	added     int
	// queue has the lanes that need no further signal or child, earliest first. dirty has those to check.
	queue, dirty []*lane
	// bySignal and byChild have the lanes that need one.
	bySignal, byChild listeners
	lastSignal        uint64
	// newChildren have yet to be looked up, and endedChildren to reach their lanes.
	newChildren, endedChildren []string

	// These are from the latest refresh.
	finished map[string]*jobs.FinishedChild
	nowMs    uint64
}

// lane is a group, or the single waits for one signal name, timer or child, of which the oldest wins.
type lane struct {
	// waits may have ended, which shows when they reach the front.
	waits []indexedWait
	dirty bool
	// The rest is from the latest check. number is that of the first checked wait, and breaks ties.
	jobs.Outlook
	checked []awaitedCall
	number  int
}

// laneKey has one field set.
type laneKey struct {
	future *Future
	signal string
}

type indexedWait struct {
	awaitedCall
	waiter *waiter
	number int
}

func (w indexedWait) hasEnded() bool {
	return w.waiter.woken || w.Done() || w.group != nil && !w.group.isAwaited()
}

type listeners map[string]map[*lane]bool

func (ls listeners) add(name string, l *lane) {
	if ls[name] == nil {
		ls[name] = make(map[*lane]bool)
	}
	ls[name][l] = true
}

// indexWaits moves the waits of a wide workflow from its agenda to the index. Their starts are stored, and
// none has a pending outcome.
func (a *Attempt) indexWaits(plan *agenda) *agenda {
	w := a.live
	if len(plan.waits) > maxNarrowWaits {
		a.wideLooks++
	}
	if a.wideLooks <= maxWideLooks {
		return plan
	}
	if w.index == nil {
		w.index = &waitIndex{attempt: a, lanes: make(map[laneKey]*lane), bySignal: listeners{}, byChild: listeners{}, lastSignal: a.Inherited}
		for element := w.waiters.Front(); element != nil; element = element.Next() {
			w.index.unindexed = append(w.index.unindexed, element.Value.(*waiter))
		}
	}
	w.index.unindexed = slices.DeleteFunc(w.index.unindexed, w.index.add)
	return a.newAgenda()
}

// dropIndex makes the attempt look at all waits at once.
func (a *Attempt) dropIndex() {
	a.live.index = nil
	a.wideLooks, a.checkAtMs = 0, 0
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
	return calls
}

// canIndex reports whether the waits among some futures depend only on time, signals and children.
func canIndex(futures []*Future, group *Future) bool {
	defersSignals := group.defersSignals()
	return !slices.ContainsFunc(futures, func(f *Future) bool {
		switch {
		case f.Done():
			return false
		case f.call == nil:
			return !canIndex(f.members, f)
		}
		return f.call.Kind == journal.KindQuestion || f.call.item.isHeld() || defersSignals && f.call.Kind == journal.KindListen
	})
}

// add returns false for a waiter that has to stay in the agenda.
func (x *waitIndex) add(waiting *waiter) bool {
	if !canIndex(waiting.futures, nil) {
		return false
	}
	calls := appendAwaited(nil, waiting.futures, nil)
	x.newChildren = append(x.newChildren, x.attempt.childrenOf(calls)...)
	for _, c := range calls {
		if c.Kind == journal.KindResult {
			continue
		}
		key := laneKey{future: cmp.Or(c.group, &c.Future)}
		if c.group == nil && c.Kind == journal.KindListen {
			key = laneKey{signal: x.attempt.Journal.Start(c.Path).Signal}
		}
		if x.lanes[key] == nil {
			x.lanes[key] = new(lane)
		}
		l := x.lanes[key]
		x.added++
		l.waits = append(l.waits, indexedWait{c, waiting, x.added})
		x.touch(l)
	}
	return true
}

func (x *waitIndex) touch(l *lane) {
	if !l.dirty {
		l.dirty = true
		x.dirty = append(x.dirty, l)
	}
}

// read is like [Attempt.readWaits] for the indexed waits that may be first, and the others.
func (x *waitIndex) read(others []awaitedCall, next *outlook) (waits []*jobs.WorkflowWait, nowMs uint64, err error) {
	a := x.attempt
	x.finished, x.nowMs, err = a.host.Refresh(append(x.newChildren, a.childrenOf(others)...), len(x.byChild) > 0)
	if err != nil {
		return nil, 0, err
	}
	x.noteArrivals()
	for _, l := range x.dirty {
		x.check(l)
	}
	x.dirty, x.newChildren = nil, nil
	waits = a.statesOf(append(x.readyFirst(), others...), x.finished, x.nowMs)
	if len(x.queue) > 0 && !x.queue[0].Ready {
		next.addDeadline(x.queue[0].ReadyMs, x.nowMs)
	}
	next.omitsSignals, next.omitsChildren = len(x.bySignal) > 0, len(x.byChild) > 0
	return waits, x.nowMs, nil
}

func (x *waitIndex) noteArrivals() {
	for _, signal := range x.attempt.Journal.SignalsAfter(x.lastSignal) {
		x.lastSignal = signal.Sequence
		x.countArrival(x.bySignal[signal.Name], false)
	}
	ended := append(x.endedChildren, x.attempt.host.NewlyFinished()...)
	x.endedChildren = nil
	for _, id := range ended {
		switch child := x.finished[id]; {
		case child == nil: // it was continued
		case child.EndedAtMs > x.nowMs:
			x.endedChildren = append(x.endedChildren, id)
		default:
			x.countArrival(x.byChild[id], child.Failed())
			delete(x.byChild, id)
		}
	}
}

func (x *waitIndex) countArrival(lanes map[*lane]bool, failed bool) {
	for l := range lanes {
		l.Missing--
		if l.Missing <= 0 || failed && !l.checked[0].group.settles { // only a group can miss several
			x.touch(l)
			delete(lanes, l)
		}
	}
}

// readyFirst returns the waits of the earliest lane that is ready, or of several if they are single children.
func (x *waitIndex) readyFirst() (calls []awaitedCall) {
	for i := 0; i < min(len(x.queue), rules.MaxInputs); {
		l := x.queue[i]
		if l.trim() && !l.Ready && l.ReadyMs > x.nowMs {
			break
		}
		if !x.check(l) || x.queue[i] != l {
			continue
		}
		calls = append(calls, l.checked...)
		if first := l.checked[0]; first.group != nil || first.Kind != journal.KindSpawn {
			break
		}
		i++
	}
	return calls
}

// check updates the outlook of a lane, and reports whether it is in the queue.
func (x *waitIndex) check(l *lane) bool {
	if i, found := slices.BinarySearchFunc(x.queue, l, compareLanes); found {
		x.queue = slices.Delete(x.queue, i, i+1)
	}
	l.dirty = false
	if !l.trim() {
		return false
	}
	l.checked, l.number = l.deciding(), l.waits[0].number
	waits := x.attempt.statesOf(l.checked, x.finished, x.nowMs)
	offers, _ := jobs.ReadyFirst(x.attempt.Journal, waits, 0, x.nowMs)
	l.Outlook = jobs.OutlookOf(waits, offers)
	if l.Missing == 0 {
		i, _ := slices.BinarySearchFunc(x.queue, l, compareLanes)
		x.queue = slices.Insert(x.queue, i, l)
		return true
	}
	for _, wait := range waits {
		if wait.Listens() {
			x.bySignal.add(wait.Signals[0], l)
		} else if wait.Outcome == nil && len(wait.Children) > 0 {
			x.byChild.add(wait.Children[0].ProcessIDs[0], l)
		}
	}
	return false
}

func compareLanes(a, b *lane) int {
	return cmp.Or(a.Compare(b.Readiness), cmp.Compare(a.number, b.number))
}

// trim drops the oldest waits if they have ended, and reports whether any is left.
func (l *lane) trim() bool {
	for len(l.waits) > 0 && l.waits[0].hasEnded() {
		l.waits = l.waits[1:]
	}
	return len(l.waits) > 0
}

// deciding returns the waits that decide when the lane is ready, and what it offers next.
func (l *lane) deciding() (calls []awaitedCall) {
	limit := len(l.waits)
	if l.waits[0].group == nil {
		limit = 1
	} else if l.Divisible && l.checked[0].Done() { // the group is being taken
		limit = min(limit, rules.MaxInputs)
	}
	for _, wait := range l.waits[:limit] {
		if !wait.hasEnded() {
			calls = append(calls, wait.awaitedCall)
		}
	}
	return calls
}
