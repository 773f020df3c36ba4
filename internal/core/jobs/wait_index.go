package jobs

import (
	"cmp"
	"container/list"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// WaitIndex finds what was ready first among many timers, signal waits and children. Only a signal or the
// end of a child makes a wait ready sooner than its last check has said. So it is enough to check the
// waits that those concern, and then the front of a queue. Spec 17.4.
type WaitIndex struct {
	byID    map[uint32]*list.Element
	buckets map[bucketKey]*bucket
	added   int
	// queue has the buckets that need no further signal or child, earliest first. dirty has those to check.
	queue, dirty      []*bucket
	bySignal, byChild listeners
	lastSignal        uint64
	// first is the bucket that Earliest has last returned, or nil.
	first *bucket
}

// IndexedWait is a wait under an ID of the caller's choice. Group and Settle are as in [WorkflowWait].
type IndexedWait struct {
	ID     uint32
	Path   journal.Path
	Group  uint32
	Settle bool

	bucket *bucket
	number int
}

// WaitCheck returns the current state of a wait, without its group.
type WaitCheck func(journal.Path) WorkflowWait

// bucket is a group, or the single waits for one signal name, timer or child, of which the oldest wins.
type bucket struct {
	bucketKey
	waits         list.List
	settle, dirty bool
	// taking means that the group has won and is uniform, so that its next members can stand for all.
	taking bool

	// The rest is from the latest check. number is that of the oldest wait, and breaks ties.
	journal.Readiness
	number int
	ready  bool
	// uniform means that all members are ready, and are offered in their order.
	uniform bool
	// missing counts those of its signals and children that have yet to arrive.
	missing           int
	signals, children []string
}

// bucketKey has either a group, or the kind of a start with a signal name or path.
type bucketKey struct {
	group uint32
	kind  journal.Kind
	name  string
}

func compareBuckets(a, b *bucket) int {
	return cmp.Or(a.Compare(b.Readiness), cmp.Compare(a.number, b.number))
}

// listeners counts how often each bucket needs a signal name or child.
type listeners map[string]map[*bucket]int

func (l listeners) count(b *bucket, change int, names ...string) {
	for _, name := range names {
		if l[name] == nil {
			l[name] = make(map[*bucket]int)
		}
		l[name][b] += change
		if l[name][b] <= 0 {
			delete(l[name], b)
		}
		if len(l[name]) == 0 {
			delete(l, name)
		}
	}
}

// NewWaitIndex returns an empty index.
func NewWaitIndex() *WaitIndex {
	return &WaitIndex{byID: map[uint32]*list.Element{}, buckets: map[bucketKey]*bucket{}, bySignal: listeners{}, byChild: listeners{}}
}

// Len counts the waits.
func (x *WaitIndex) Len() int { return len(x.byID) }

// AwaitedChildren counts the children that are not known to have finished.
func (x *WaitIndex) AwaitedChildren() int { return len(x.byChild) }

// Add returns false if the ID is taken, or the journal lacks the start of the wait.
func (x *WaitIndex) Add(j *journal.Journal, w IndexedWait) bool {
	start := j.StartOfWait(w.Path)
	if start == nil || x.byID[w.ID] != nil {
		return false
	}
	key := bucketKey{group: w.Group}
	if w.Group == 0 {
		key.kind, key.name = start.Kind, cmp.Or(start.Signal, string(w.Path))
	}
	if x.buckets[key] == nil {
		x.buckets[key] = &bucket{bucketKey: key, settle: w.Settle}
	}
	x.added++
	w.bucket, w.number = x.buckets[key], x.added
	x.byID[w.ID] = w.bucket.waits.PushBack(&w)
	x.markDirty(w.bucket)
	return true
}

// Remove ignores an unknown ID.
func (x *WaitIndex) Remove(id uint32) {
	element := x.byID[id]
	if element == nil {
		return
	}
	delete(x.byID, id)
	b := element.Value.(*IndexedWait).bucket
	b.waits.Remove(element)
	b.taking = b == x.first && b.uniform
	x.markDirty(b)
	if b.waits.Len() == 0 {
		delete(x.buckets, b.bucketKey)
	}
}

func (x *WaitIndex) markDirty(b *bucket) {
	if !b.dirty {
		b.dirty = true
		x.dirty = append(x.dirty, b)
	}
}

// ChildFinished must be called for each child that finishes after a check has found it running.
func (x *WaitIndex) ChildFinished(id string, failed bool) { x.countArrival(x.byChild, id, failed) }

func (x *WaitIndex) countArrival(l listeners, name string, failed bool) {
	for b := range l[name] {
		l.count(b, -1, name)
		b.missing--
		if b.missing == 0 || failed && !b.settle {
			x.markDirty(b)
		}
	}
}

// Earliest returns the waits that [ReadyFirst] needs: the wait or group that was ready first, or several
// children. It returns none if nothing is ready.
func (x *WaitIndex) Earliest(replay *journal.Replay, nowMs uint64, check WaitCheck) (waits []*WorkflowWait) {
	for _, signal := range replay.SignalsAfter(x.lastSignal) {
		x.lastSignal = signal.Sequence
		x.countArrival(x.bySignal, signal.Name, false)
	}
	for _, b := range x.dirty {
		x.update(replay, b, check)
	}
	x.dirty, x.first = nil, nil
	// Another wait may have taken a bucket's signal, or its failed child may have been continued.
	for x.first == nil {
		if len(x.queue) == 0 || !x.queue[0].ready && x.queue[0].ReadyMs > nowMs {
			return nil
		}
		b := x.queue[0]
		waits = x.update(replay, b, check)
		if len(x.queue) > 0 && x.queue[0] == b {
			x.first = b
		}
	}
	for _, b := range x.queue[1:min(len(x.queue), rules.MaxInputs)] {
		if x.first.kind != journal.KindSpawn || b.kind != journal.KindSpawn {
			break
		}
		child := b.states(check)[0]
		if child.Readiness != b.Readiness {
			break
		}
		waits = append(waits, child)
	}
	return waits
}

// update checks a bucket, and moves it to its place in the queue or among the listeners.
func (x *WaitIndex) update(replay *journal.Replay, b *bucket, check WaitCheck) []*WorkflowWait {
	if i, found := slices.BinarySearchFunc(x.queue, b, compareBuckets); found {
		x.queue = slices.Delete(x.queue, i, i+1)
	}
	x.bySignal.count(b, -1, b.signals...)
	x.byChild.count(b, -1, b.children...)
	if b.waits.Len() == 0 {
		return nil
	}
	waits := b.states(check)
	assignSignals(replay, waits)
	b.summarize(waits)
	x.bySignal.count(b, 1, b.signals...)
	x.byChild.count(b, 1, b.children...)
	if b.missing == 0 {
		i, _ := slices.BinarySearchFunc(x.queue, b, compareBuckets)
		x.queue = slices.Insert(x.queue, i, b)
	}
	return waits
}

// states checks the waits that decide when the bucket is ready, and what it offers next.
func (b *bucket) states(check WaitCheck) (waits []*WorkflowWait) {
	limit := b.waits.Len()
	if b.group == 0 {
		limit = 1
	} else if b.taking {
		limit = rules.MaxInputs
	}
	for element := b.waits.Front(); element != nil && len(waits) < limit; element = element.Next() {
		w := check(element.Value.(*IndexedWait).Path)
		w.Group, w.Settle = b.group, b.settle
		waits = append(waits, &w)
	}
	return waits
}

func (b *bucket) summarize(waits []*WorkflowWait) {
	group, ready := checkGroup(waits)
	b.Readiness, b.ready = group.Readiness, ready
	b.number = b.waits.Front().Value.(*IndexedWait).number
	b.uniform = !slices.ContainsFunc(waits, func(w *WorkflowWait) bool {
		return w.Outcome == nil || w.Outcome.Failure() && !w.Settle || w.takesSignal() != waits[0].takesSignal()
	})
	b.taking = b.taking && b.uniform
	b.signals, b.children = nil, nil
	for _, w := range waits {
		switch deadline := (journal.Readiness{ReadyMs: w.UntilMs}); {
		case ready || w.Outcome != nil:
		case len(w.Signals) > 0:
			b.signals = append(b.signals, w.Signals[0])
		case len(w.Children) > 0:
			b.children = append(b.children, w.Children[0].ProcessIDs[0])
		case b.Before(deadline):
			b.Readiness = deadline
		}
	}
	b.missing = len(b.signals) + len(b.children)
	b.dirty = false
}

// Condition returns the next deadline and some of the awaited signals, as of the latest [WaitIndex.Earliest].
func (x *WaitIndex) Condition() (c Condition) {
	if len(x.queue) > 0 && !x.queue[0].ready {
		c.UntilMs = x.queue[0].ReadyMs
	}
	for name := range x.bySignal {
		if len(c.Signals) == registry.MaxParkedNames { // any signal wakes a job
			break
		}
		c.Signals = append(c.Signals, name)
	}
	return c
}

// Suspend returns the condition for the awaited children. They are all checked again afterwards, because
// one whose end was not reported, such as a deleted child, would wake the job again and again.
func (x *WaitIndex) Suspend() (c Condition) {
	var groups GroupedWaits
	for id, buckets := range x.byChild {
		for b := range buckets {
			x.markDirty(b)
			if child := ChildCondition(id); !groups.Add(b.group, b.settle, child) {
				c.Add(child)
			}
		}
	}
	c.Add(groups.Condition())
	return c
}

// ReadySince checks all waits, and reports whether one has become ready at or after a time.
func (x *WaitIndex) ReadySince(ms uint64, check WaitCheck) bool {
	for _, element := range x.byID {
		if w := check(element.Value.(*IndexedWait).Path); w.Outcome != nil && w.ReadyMs >= ms {
			return true
		}
	}
	return false
}
