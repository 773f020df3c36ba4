package outbox

import (
	"cmp"
	"container/list"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// entry is a row that the relay has read, and that is not accepted or rejected yet.
type entry struct {
	rowID
	size         int
	keys, quotas []string
	// arrival numbers the entries. A read sees every row that committed before a later one was written,
	// so this order is the one to keep.
	arrival uint64
	// earlier has the unfinished entries that directly precede it under one of its keys, and later those
	// that it directly precedes.
	earlier, later []*entry
	// round is the last round that has picked it, and queue is where that took it from, or nil.
	round  uint64
	queue  *quotaQueue
	upload *upload
}

// quotaQueue has the entries that wait for one quota.
type quotaQueue struct {
	name    string
	waiting list.List
	// The first window entries are tried at due. pause is the time before that.
	window int
	pause  time.Duration
	due    time.Time
}

// The pause of a queue doubles while it makes no progress.
const (
	firstPause   = 20 * time.Millisecond
	longestPause = time.Second
)

// backlog decides which rows may be delivered. It lets a row wait only for a quota that it needs, or for an
// earlier row with one of its keys. Between rounds, an entry without earlier ones is in free or in a queue.
type backlog struct {
	count, arrivals, round uint64
	// last has the newest entry of each key.
	last   map[string]*entry
	free   []*entry
	queues map[string]*quotaQueue
	// due is when to look at the queues again.
	due time.Time
}

func newBacklog() *backlog {
	return &backlog{last: make(map[string]*entry), queues: make(map[string]*quotaQueue), round: 1}
}

// add places an entry after those that share a key with it.
func (b *backlog) add(e *entry) {
	b.count++
	b.arrivals++
	e.arrival = b.arrivals
	for _, key := range e.keys {
		if before := b.last[key]; before != nil && !slices.Contains(e.earlier, before) {
			e.earlier = append(e.earlier, before)
			before.later = append(before.later, e)
		}
		b.last[key] = e
	}
}

// restore adds an entry that an earlier relay has delayed.
func (b *backlog) restore(e *entry) {
	b.add(e)
	if len(e.earlier) == 0 {
		b.free = append(b.free, e)
	}
}

// pick reports whether an entry may be delivered in this round. One that has to wait its turn for a quota
// joins the queue.
func (b *backlog) pick(e *entry) bool {
	if e.round == b.round || slices.ContainsFunc(e.earlier, func(before *entry) bool { return before.round != b.round }) {
		return false
	}
	for _, name := range e.quotas {
		if q := b.queues[name]; q != nil {
			if len(e.earlier) == 0 {
				q.waiting.PushBack(e)
			}
			return false
		}
	}
	e.round, e.queue = b.round, nil
	return true
}

// pickDelayed returns the delayed entries to try now, in their order.
func (b *backlog) pickDelayed(now time.Time) (picked []*entry) {
	bytes := 0
	hasRoom := func() bool { return len(picked) < registry.MaxOutboxRows && bytes < batchBytes }
	take := func(e *entry) {
		picked = append(picked, e)
		bytes += e.size
	}
	for _, q := range b.dueQueues(now) {
		for n := 0; n < q.window && q.waiting.Len() > 0 && hasRoom(); n++ {
			e := q.waiting.Remove(q.waiting.Front()).(*entry)
			e.round, e.queue = b.round, q
			take(e)
		}
	}
	for len(b.free) > 0 && hasRoom() {
		e := b.free[0]
		b.free = b.free[1:]
		if b.pick(e) {
			take(e)
		}
	}
	for i := 0; i < len(picked); i++ {
		for _, e := range picked[i].later {
			if hasRoom() && b.pick(e) {
				take(e)
			}
		}
	}
	slices.SortFunc(picked, func(a, b *entry) int { return cmp.Compare(a.arrival, b.arrival) })
	return picked
}

// dueQueues returns the queues to try, the longest overdue first.
func (b *backlog) dueQueues(now time.Time) (due []*quotaQueue) {
	if now.Before(b.due) {
		return nil
	}
	b.due = now.Add(longestPause)
	for _, q := range b.queues {
		if !now.Before(q.due) {
			due = append(due, q)
		}
		b.noteDue(q)
	}
	slices.SortFunc(due, func(a, b *quotaQueue) int { return a.due.Compare(b.due) })
	return due
}

func (b *backlog) noteDue(q *quotaQueue) {
	if q.due.Before(b.due) {
		b.due = q.due
	}
}

// outcome is what has become of a picked entry.
type outcome struct {
	*entry
	finished bool
	// quota is what it has to wait for, unless an earlier entry is unfinished.
	quota string
}

// endRound takes the outcomes of all picked entries, in their order.
func (b *backlog) endRound(outcomes []outcome, now time.Time) {
	returned := make(map[*quotaQueue][]*entry)
	progressed := make(map[*quotaQueue]bool)
	for _, o := range outcomes {
		switch {
		case o.finished:
			b.remove(o.entry)
		case len(o.earlier) > 0:
		case o.queue != nil && o.queue.name == o.quota:
			returned[o.queue] = append(returned[o.queue], o.entry)
			continue
		default:
			b.enqueue(o.entry, o.quota, now)
		}
		if o.queue != nil {
			progressed[o.queue] = true
		}
	}
	for q := range progressed {
		q.window, q.pause, q.due = min(2*q.window, registry.MaxOutboxRows), 0, now
		if q.waiting.Len() == 0 && len(returned[q]) == 0 {
			delete(b.queues, q.name)
		}
		b.noteDue(q)
	}
	for q, entries := range returned {
		for _, e := range slices.Backward(entries) {
			q.waiting.PushFront(e)
		}
		q.window, q.pause = 1, min(max(2*q.pause, firstPause), longestPause)
		q.due = now.Add(q.pause)
		b.noteDue(q)
	}
	b.round++
}

// enqueue lets an entry wait for a quota, or tries it again at once if it names none.
func (b *backlog) enqueue(e *entry, quota string, now time.Time) {
	if quota == "" {
		b.free = append(b.free, e)
		return
	}
	q := b.queues[quota]
	if q == nil {
		q = &quotaQueue{name: quota, window: 1, pause: firstPause, due: now.Add(firstPause)}
		b.queues[quota] = q
		b.noteDue(q)
	}
	q.waiting.PushBack(e)
}

// remove frees the entries that waited only for this one. Those of this round have outcomes of their own.
func (b *backlog) remove(e *entry) {
	b.count--
	for _, key := range e.keys {
		if b.last[key] == e {
			delete(b.last, key)
		}
	}
	for _, next := range e.later {
		next.earlier = slices.DeleteFunc(next.earlier, func(before *entry) bool { return before == e })
		if len(next.earlier) == 0 && next.round != b.round {
			b.free = append(b.free, next)
		}
	}
	e.later = nil
}

// idleFor returns how long no delayed entry needs attention, up to most.
func (b *backlog) idleFor(now time.Time, most time.Duration) time.Duration {
	switch {
	case len(b.free) > 0:
		return 0
	case len(b.queues) > 0:
		return min(most, b.due.Sub(now))
	}
	return most
}
