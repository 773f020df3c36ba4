package fsm

import (
	"cmp"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// lines is the dispatch index: it finds the process that ClaimNext leases next. A process is due if
// it waits only for a worker and for capacity under its limit keys, and ready if that capacity is
// available. Due processes with the same kind, priority and keys form a sub-queue (a "line"), and
// the sub-queues are the leaves of a tree:
//
//	root ─┬─ kind/email ─── line
//	      └─ kind/summary ─── openai ─┬─ customer/a ─── line
//	                                  └─ customer/b ─── line
//
// Each branch summarizes the sub-queues below it, so throttling a key hides all of them in one
// step. The tree's shape may differ between replicas, but its summaries depend only on the stored
// rows.
type lines struct {
	limitTables
	undo *undoLog
	// permits has the steps that share the keys with the processes.
	permits *permits
	// pauseEnds orders the keys that steps have paused.
	pauseEnds tree[moment]

	keys orderedMap[string, *limitKey]
	// timers orders the keys by the lease time at which their oldest starts leave the rate window.
	timers   tree[moment]
	all      tree[*line]
	root     branch
	branches map[edge]*branch
	// probe is a reusable search key for all, which saves an allocation per lookup.
	probe line
	// restoring defers the summaries until all processes have been enqueued.
	restoring bool
	// reviewed counts the sub-queues that the current entry has reviewed.
	reviewed int
	// recentGrants counts the entries of all histories.
	recentGrants int
	// children counts the attached children in all sub-queues.
	children int
	// gained holds one kind per long-polling claim that the current entry should wake.
	gained []string
}

func newLines(undo *undoLog) *lines {
	return &lines{
		limitTables: newLimitTables(), undo: undo, keys: newOrderedMap[string, *limitKey](), timers: newTimeline(), branches: make(map[edge]*branch),
		permits: newPermits(), pauseEnds: newTimeline(),
		all: newTree(func(a, b *line) bool { return a.id.compare(&b.id) < 0 }),
	}
}

type lineID struct {
	OfKind   string   `codec:"1,omitempty"`
	Keys     []string `codec:"2,omitempty"`
	Priority uint8    `codec:"3,omitempty"`
	// Large sets apart the processes with large values, which not every claim can take.
	Large bool `codec:"4,omitempty,format=3"`
	// Version and DerivedKeys do the same for a handler version and for a [registry.ParentLink.KeyID].
	// Required hints, permits and budgets count as the latter, because all came with the same release of the workers.
	Version     uint32 `codec:"5,omitempty,format=4"`
	DerivedKeys bool   `codec:"6,omitempty,format=4"`
	// Suspect sets apart the processes whose last two leases were lost.
	Suspect bool `codec:"7,omitempty,format=4"`
	// Workflow is the language of the workflow to which Version refers, or "" for a plain handler. Begun
	// sets apart the jobs that only this sort of handler can take.
	Workflow string `codec:"8,omitempty,format=5"`
	Begun    bool   `codec:"9,omitempty,format=5"`
	// Journal sets apart the plain jobs that only a claim with Language can take, which may be "".
	Journal  string `codec:"10,omitempty,format=8"`
	Language string `codec:"11,omitempty,format=8"`
}

func (a *lineID) compare(b *lineID) int {
	return cmp.Or(cmp.Compare(a.OfKind, b.OfKind), slices.Compare(a.Keys, b.Keys), cmp.Compare(a.Priority, b.Priority), one(a.Large)-one(b.Large),
		cmp.Compare(a.Version, b.Version), one(a.DerivedKeys)-one(b.DerivedKeys), one(a.Suspect)-one(b.Suspect),
		cmp.Compare(a.Workflow, b.Workflow), one(a.Begun)-one(b.Begun), cmp.Compare(a.Journal, b.Journal), cmp.Compare(a.Language, b.Language))
}

func (p *process) lineID(format uint32) lineID {
	journal, language := p.journalNeeds()
	return lineID{
		OfKind: p.common.Identity.Kind, Keys: p.limitKeys(), Priority: p.common.Policy.Priority,
		Large: p.hasLargeValues(), Version: p.handlerVersion(), DerivedKeys: p.derivesKeys() || p.requiresHints || len(p.budgets) > 0, Suspect: p.suspect(),
		Workflow: p.versionedWorkflow(), Begun: format >= rules.WorkflowFormat && p.begun(), Journal: journal, Language: language,
	}
}

type line struct {
	id lineID
	// byLife holds the processes, oldest first.
	byLife orderedMap[uint64, inLine]
	// started has the started ones among them. It is nil until there is one.
	started tree[seniority]
	turnKey string
	leaf    branch
}

type inLine struct {
	id          string
	createdAtMs uint64
}

// edge leads from a branch to a child. All sub-queues below it agree in priority and needs.
// takesTurn is true if key is their round-robin key.
type edge struct {
	parent    *branch
	key       *limitKey
	priority  uint8
	needs     needs
	takesTurn bool
}

// branch is a node of the tree. The root and the leaves have no key.
type branch struct {
	edge
	children []*branch
	// inParent and inKey are the branch's indexes in parent.children and key.branches.
	inParent, inKey int
	// own summarizes the sub-queues below the branch. withSiblings also includes the siblings below
	// index inParent when parent.children is viewed as a binary heap. The first child therefore
	// summarizes them all, and an update takes logarithmic time.
	own, withSiblings summary
}

// summary aggregates a set of sub-queues.
type summary struct {
	due, ready                 int
	oldestDueMs, oldestReadyMs uint64
	// next is the first ready process, if there is one.
	next place
	// nextStarted is the first ready process that has started, if there is one.
	nextStarted startedPlace
}

// place is the position of a sub-queue's first process in the overall dispatch order.
type place struct {
	line *line
	// since is the process's generation, or its key's last round-robin turn if that is later.
	since turn
	life  uint64
}

func (a *place) before(b *place) bool {
	return cmp.Or(cmp.Compare(b.line.id.Priority, a.line.id.Priority), cmp.Compare(a.since.Revision, b.since.Revision),
		cmp.Compare(a.since.Fencing, b.since.Fencing), cmp.Compare(a.life, b.life)) < 0
}

func (s *summary) add(other *summary) {
	if other.due > 0 && (s.due == 0 || other.oldestDueMs < s.oldestDueMs) {
		s.oldestDueMs = other.oldestDueMs
	}
	if other.ready > 0 && (s.ready == 0 || other.oldestReadyMs < s.oldestReadyMs) {
		s.oldestReadyMs = other.oldestReadyMs
	}
	if other.ready > 0 && (s.ready == 0 || other.next.before(&s.next)) {
		s.next = other.next
	}
	if other.nextStarted.before(s.nextStarted) {
		s.nextStarted = other.nextStarted
	}
	s.due += other.due
	s.ready += other.ready
}

// standing holds the properties of a process that the dispatch index depends on.
type standing struct {
	line               lineID
	running, due, slot bool
	started            bool
	slotKeys           []string
}

func (p *process) standing(format uint32) (x standing) {
	if p == nil {
		return x
	}
	x = standing{line: p.lineID(format), running: !p.ended(), due: p.isDue(), slot: p.leased(), started: p.started()}
	if x.slot {
		x.slotKeys = p.lease.Keys
	}
	return x
}

// move replaces the old version of a process with the new one. Either may be nil. Counts are
// incremented before they are decremented, so that a key common to both versions keeps its
// round-robin position and is never briefly unthrottled.
func (l *lines) move(old, p *process, format uint32) {
	before, after := old.standing(format), p.standing(format)
	otherKeys := before.running != after.running || !slices.Equal(before.line.Keys, after.line.Keys)
	otherSlot := before.slot != after.slot || !slices.Equal(before.slotKeys, after.slotKeys)
	otherLine := before.due != after.due || before.started != after.started || otherKeys || before.line.Priority != after.line.Priority ||
		before.line.needs() != after.line.needs() || before.due && old.life != p.life // it has continued as new
	if otherLine && before.due {
		l.leave(before.line, old)
	}
	if otherKeys && after.running {
		l.count(after.line.OfKind, after.line.Keys, 1, 0)
	}
	if otherSlot && after.slot {
		l.count(after.line.OfKind, after.slotKeys, 0, 1)
	}
	if otherSlot && before.slot {
		l.count(before.line.OfKind, before.slotKeys, 0, -1)
	}
	if otherKeys && before.running {
		l.count(before.line.OfKind, before.line.Keys, -1, 0)
	}
	if otherLine && after.due {
		l.enter(after.line, p)
	} else if before.slot && !after.slot {
		l.wakeIfIdle(before.line.OfKind)
	}
	if old.runsAsSuspect() && !p.runsAsSuspect() {
		l.wakeForSuspects()
	}
}

func (l *lines) find(id lineID) *line {
	l.probe.id = id
	found, _ := l.all.Get(&l.probe)
	return found
}

func (l *lines) enter(id lineID, p *process) {
	its := l.find(id)
	if its == nil {
		its = &line{id: id, byLife: newOrderedMap[uint64, inLine]()}
		l.all.Set(its)
		l.attach(its)
	}
	its.byLife.Load(p.life, inLine{p.id, p.createdAtMs}) // like Set, but fast for the newest process
	l.children += one(p.attached())
	if p.started() {
		if its.started == nil {
			its.started = newTree(func(a, b seniority) bool { return a.compare(b) < 0 })
		}
		its.started.Set(p.seniority())
	}
	if !l.restoring {
		l.updateLine(its)
	}
}

func (l *lines) leave(id lineID, p *process) {
	l.children -= one(p.attached())
	its := l.find(id)
	if its.started != nil {
		its.started.Delete(p.seniority())
	}
	its.byLife.Delete(p.life)
	if its.byLife.Len() > 0 {
		l.updateLine(its)
		return
	}
	l.all.Delete(its)
	l.detach(its)
}

// attach inserts a sub-queue below its kind and then below its other keys, most widely shared
// first, so that a key shared by many sub-queues has few branches.
func (l *lines) attach(its *line) {
	names := keysOf(its.id.OfKind, its.id.Keys)
	its.turnKey = l.turnKey(names)
	path := make([]*limitKey, 0, registry.MaxLimitKeys+1)
	for _, name := range slices.Backward(names) {
		key, _ := l.keys.Get(name)
		key.lines++
		l.refresh(key)
		path = append(path, key)
	}
	slices.SortFunc(path[1:], func(a, b *limitKey) int { return cmp.Or(cmp.Compare(b.lines, a.lines), cmp.Compare(a.name, b.name)) })
	parent := &l.root
	for _, key := range path {
		to := edge{parent, key, its.id.Priority, its.id.needs(), key.name == its.turnKey}
		child := l.branches[to]
		if child == nil {
			child = &branch{edge: to, inParent: len(parent.children), inKey: len(key.branches)}
			l.branches[to], parent.children, key.branches = child, append(parent.children, child), append(key.branches, child)
		}
		parent = child
	}
	its.leaf = branch{edge: edge{parent: parent}, inParent: len(parent.children)}
	parent.children = append(parent.children, &its.leaf)
}

// detach removes a sub-queue from the tree, along with any branches that become empty.
func (l *lines) detach(its *line) {
	for b := its.leaf.parent; b != &l.root; b = b.parent {
		b.key.lines--
	}
	b := &its.leaf
	for ; b != &l.root && len(b.children) == 0; b = b.parent {
		removeAt(&b.parent.children, b.inParent).inParent = b.inParent
		b.parent.sumUp(len(b.parent.children))
		b.parent.sumUp(b.inParent)
		if b.key != nil {
			removeAt(&b.key.branches, b.inKey).inKey = b.inKey
			delete(l.branches, b.edge)
		}
	}
	l.update(b)
}

// removeAt overwrites the branch at index with the last one in the list, which it returns.
func removeAt(list *[]*branch, index int) *branch {
	n := len(*list) - 1
	last := (*list)[n]
	(*list)[index] = last
	*list = slices.Delete(*list, n, n+1)
	return last
}

func (l *lines) updateLine(its *line) {
	life, first, _ := its.byLife.Min()
	count, leaf := its.byLife.Len(), &its.leaf
	leaf.own = summary{due: count, ready: count, oldestDueMs: first.createdAtMs, oldestReadyMs: first.createdAtMs, next: place{its, turn{Revision: life}, life}}
	if its.started != nil {
		if oldest, ok := its.started.Min(); ok {
			leaf.own.nextStarted = startedPlace{its, oldest}
		}
	}
	leaf.parent.sumUp(leaf.inParent)
	l.update(leaf.parent)
}

// update recomputes the summaries of a branch and its ancestors.
func (l *lines) update(b *branch) {
	for ; b != &l.root; b = b.parent {
		wereReady := b.own.ready
		switch b.own = b.below(); {
		case b.key.throttles(b.priority):
			b.own = summary{due: b.own.due, oldestDueMs: b.own.oldestDueMs}
		case b.takesTurn && b.own.ready > 0:
			if last := l.lastTurn(b.own.next.line); last.Revision > b.own.next.life {
				b.own.next.since = last
			}
		}
		if b.parent == &l.root && b.own.ready > wereReady {
			l.gained = append(l.gained, b.own.next.line.id.OfKind)
		}
		b.parent.sumUp(b.inParent)
	}
}

// sumUp recomputes withSiblings after the child at index was changed or removed.
func (b *branch) sumUp(index int) {
	for n := len(b.children); ; index = (index - 1) / 2 {
		if index < n {
			child := b.children[index]
			child.withSiblings = child.own
			for _, sibling := range b.children[min(n, 2*index+1):min(n, 2*index+3)] {
				child.withSiblings.add(&sibling.withSiblings)
			}
		}
		if index == 0 {
			return
		}
	}
}

func (b *branch) below() summary {
	if len(b.children) == 0 {
		return summary{}
	}
	return b.children[0].withSiblings
}

// ofKinds summarizes the sub-queues of the given kinds, or of all kinds if none is given.
func (l *lines) ofKinds(kinds ...string) (sum summary) {
	if len(kinds) == 0 {
		return l.root.below()
	}
	for _, kind := range kinds {
		if key, ok := l.keys.Get(registry.KindKeyPrefix + kind); ok {
			ofKind := key.summary()
			sum.add(&ofKind)
		}
	}
	return sum
}

// matching summarizes the sub-queues that a claim can take from. With idle, it omits the kinds that have
// a live lease.
func (l *lines) matching(d demand, idle bool) (sum summary) {
	if all := l.ofKinds(d.kinds...); !idle && (all.ready == 0 || d.takesFirst(&all)) {
		return all
	}
	include := func(branches []*branch) {
		for _, b := range branches {
			if b.own.ready > 0 && d.meets(b.own.next.line.id.OfKind, b.needs) && (!idle || b.key.leases == 0) {
				sum.add(&b.own)
			}
		}
	}
	if len(d.kinds) == 0 {
		include(l.root.children)
	}
	for _, kind := range d.kinds {
		if key, ok := l.keys.Get(registry.KindKeyPrefix + kind); ok {
			include(key.branches)
		}
	}
	return sum
}

// takesFirst reports whether a claim may take the process that a summary with ready ones has for it.
func (d *demand) takesFirst(sum *summary) bool {
	first := sum.next.line
	if d.startedFirst && sum.nextStarted.line != nil {
		first = sum.nextStarted.line
	}
	return d.meets(first.id.OfKind, first.id.needs())
}

// next returns the process that a claim gets next. It returns none during a review, when a replica
// restored from a snapshot would have a more up-to-date tree than the others.
func (l *lines) next(d demand) (processID string, ok bool) {
	if l.cursor != nil {
		return "", false
	}
	sum := l.matching(d, false)
	if d.startedFirst {
		if at := sum.nextStarted; at.line != nil {
			first, _ := at.line.byLife.Get(at.life)
			return first.id, true
		}
		sum = l.matching(d, true)
	}
	if sum.ready == 0 {
		return "", false
	}
	_, first, _ := sum.next.line.byLife.Min()
	return first.id, true
}

// wakeNext wakes further long-polling claims if a claim for these kinds left ready work behind.
// Unthrottling a key wakes only one claim, because the freed capacity is not known.
func (l *lines) wakeNext(kinds []string) {
	wake := func(sum summary) {
		if sum.ready > 0 {
			l.gained = append(l.gained, sum.next.line.id.OfKind)
		}
	}
	if len(kinds) == 0 {
		wake(l.ofKinds())
	}
	for _, kind := range kinds {
		wake(l.ofKinds(kind))
	}
}

// maxReviewed limits the sub-queues that one entry reviews.
const maxReviewed = 4096

// reviewSome advances the review, the incremental pass that updates every sub-queue after the limit
// or pause of a prefix has changed.
func (l *lines) reviewSome() {
	if l.cursor == nil {
		return
	}
	l.probe.id, l.cursor = *l.cursor, nil
	before := len(l.gained)
	concrete(l.all).Ascend(&l.probe, func(next *line) bool {
		if l.reviewed == maxReviewed {
			l.cursor = new(next.id)
			return false
		}
		l.reviewed++
		l.review(next)
		return true
	})
	l.gained = l.gained[:before]
	if l.cursor != nil {
		return
	}
	// Wake the claims that were blocked by the review.
	for _, b := range l.root.children {
		if b.own.ready > 0 {
			l.gained = append(l.gained, b.own.next.line.id.OfKind)
		}
	}
	slices.Sort(l.gained[before:])
}

func (l *lines) review(its *line) {
	if its.turnKey != l.turnKey(keysOf(its.id.OfKind, its.id.Keys)) {
		l.detach(its)
		l.attach(its)
		l.updateLine(its)
	}
	for b := its.leaf.parent; b != &l.root; b = b.parent {
		l.refresh(b.key)
	}
}
