package fsm

import (
	"cmp"
	"slices"

	"github.com/tidwall/btree"

	"github.com/holdfast-registry/holdfast/registry"
)

// lines finds the process that claim-next hands out next. A process is due if it waits for nothing
// but a worker and room under its keys, and ready if it has that room. Due processes of one kind,
// priority and list of keys stand in a line, and the lines are the leaves of a tree:
//
//	root ─┬─ kind/email ─── line
//	      └─ kind/summary ─── openai ─┬─ customer/a ─── line
//	                                  └─ customer/b ─── line
//
// Each branch sums up the lines below it, so a key that closes hides all its lines in one step.
// The shape of the tree may differ between replicas. Its sums follow from the rows alone.
type lines struct {
	limitTables
	undo *undoLog

	keys btree.Map[string, *limitKey]
	// timers has the keys by the lease time at which their oldest starts leave the window.
	timers   *btree.BTreeG[moment]
	all      *btree.BTreeG[*line]
	root     branch
	branches map[edge]*branch
	// probe saves an allocation for each search in all.
	probe line
	// restoring puts off the sums until all processes stand in their lines.
	restoring bool
	// reviewed counts the lines that this entry has reviewed.
	reviewed int
	// gained has a kind for each waiting claim that this entry should wake.
	gained []string
}

func newLines(undo *undoLog) *lines {
	return &lines{
		limitTables: newLimitTables(), undo: undo, timers: newTimeline(), branches: make(map[edge]*branch),
		all: newTree(func(a, b *line) bool { return a.id.compare(&b.id) < 0 }),
	}
}

type lineID struct {
	OfKind   string   `codec:"1,omitempty"`
	Keys     []string `codec:"2,omitempty"`
	Priority uint8    `codec:"3,omitempty"`
}

func (a *lineID) compare(b *lineID) int {
	return cmp.Or(cmp.Compare(a.OfKind, b.OfKind), slices.Compare(a.Keys, b.Keys), cmp.Compare(a.Priority, b.Priority))
}

func (p *process) lineID() lineID {
	return lineID{OfKind: p.common.Identity.Kind, Keys: p.limitKeys(), Priority: p.common.Policy.Priority}
}

type line struct {
	id lineID
	// byLife has the processes, the oldest first.
	byLife  btree.Map[uint64, inLine]
	turnKey string
	leaf    branch
}

type inLine struct {
	id          string
	createdAtMs uint64
}

// edge leads from a branch to a child. All lines below have the priority, and takesTurn tells
// whether the key takes their turn.
type edge struct {
	parent    *branch
	key       *limitKey
	priority  uint8
	takesTurn bool
}

// branch is a node of the tree. The root and the leaves have no key.
type branch struct {
	edge
	children []*branch
	// inParent and inKey are its indexes in parent.children and key.branches.
	inParent, inKey int
	// own sums up the lines below the branch. withSiblings adds the siblings that a binary heap has
	// below inParent. So the first child has the sum of all, and a change costs a logarithm.
	own, withSiblings summary
}

// summary sums up some lines.
type summary struct {
	due, ready                 int
	oldestDueMs, oldestReadyMs uint64
	// next is the first ready process, if there is one.
	next place
}

// place is the place of the first process of a line in the whole queue.
type place struct {
	line *line
	// since is the life of the process, or the turn of its key if that is later.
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
	s.due += other.due
	s.ready += other.ready
}

// standing is all that lines know of a process.
type standing struct {
	line               lineID
	life               uint64
	running, due, slot bool
	slotKeys           []string
}

func (p *process) standing() (x standing) {
	if p == nil {
		return x
	}
	x = standing{line: p.lineID(), life: p.life, running: !p.ended(), due: p.isDue(), slot: p.leased()}
	if x.slot {
		x.slotKeys = p.lease.Keys
	}
	return x
}

// move replaces the old version of a process by the new one. Either may be nil. Counts go up
// before they go down, so that a key which both have keeps its turn, and never opens in between.
func (l *lines) move(old, p *process) {
	before, after := old.standing(), p.standing()
	otherKeys := before.running != after.running || !slices.Equal(before.line.Keys, after.line.Keys)
	otherSlot := before.slot != after.slot || !slices.Equal(before.slotKeys, after.slotKeys)
	otherLine := before.due != after.due || otherKeys || before.line.Priority != after.line.Priority
	if otherLine && before.due {
		l.leave(before.line, before.life)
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
		its = &line{id: id}
		l.all.Set(its)
		l.attach(its)
	}
	its.byLife.Load(p.life, inLine{p.id, p.createdAtMs}) // Set, but without a search for the youngest
	if !l.restoring {
		l.updateLine(its)
	}
}

func (l *lines) leave(id lineID, life uint64) {
	its := l.find(id)
	if its.byLife.Delete(life); its.byLife.Len() > 0 {
		l.updateLine(its)
		return
	}
	l.all.Delete(its)
	l.detach(its)
}

// attach hangs a line below its kind and then below its other keys, the most common one first. So
// a key that many lines share has few branches.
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
		to := edge{parent, key, its.id.Priority, key.name == its.turnKey}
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

// detach takes a line out of the tree, with the branches that have no other line.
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

// removeAt moves the last branch of a list to an index, and returns it.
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
	leaf.parent.sumUp(leaf.inParent)
	l.update(leaf.parent)
}

// update sums up a branch again, and all its ancestors.
func (l *lines) update(b *branch) {
	for ; b != &l.root; b = b.parent {
		wereReady := b.own.ready
		switch b.own = b.below(); {
		case b.key.closed:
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

// sumUp renews withSiblings after the child at an index has changed, or is gone.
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

// ofKinds sums up the lines of some kinds; no kinds are all kinds.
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

// first returns the ready process of some kinds that is to be handed out next. There is none
// during a review, when the tree of a restored replica would know more than the others.
func (l *lines) first(kinds []string) (processID string, ok bool) {
	sum := l.ofKinds(kinds...)
	if sum.ready == 0 || l.cursor != nil {
		return "", false
	}
	_, first, _ := sum.next.line.byLife.Min()
	return first.id, true
}

// wakeNext wakes the next waiting claims after a claim for some kinds has left ready work. A key
// that opens wakes one claim only, since nobody knows how many processes have room.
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

// maxReviewed bounds the lines that one entry reviews.
const maxReviewed = 4096

// reviewSome goes on to bring all lines up to date after the limit or pause of a prefix changed.
func (l *lines) reviewSome() {
	if l.cursor == nil {
		return
	}
	l.probe.id, l.cursor = *l.cursor, nil
	before := len(l.gained)
	l.all.Ascend(&l.probe, func(next *line) bool {
		if l.reviewed == maxReviewed {
			l.cursor = new(next.id)
			return false
		}
		l.reviewed++
		l.review(next)
		return true
	})
	if l.gained = l.gained[:before]; l.cursor != nil {
		return
	}
	// Claims have waited for the end of the review.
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
