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

// The pause of a queue doubles while it makes no progress. Each try is a write to the cluster's log, so
// it doubles further if there are very many queues.
const (
	firstPause    = 20 * time.Millisecond
	longestPause  = time.Second
	pausePerQueue = 2 * time.Millisecond
	crowdedPause  = 30 * time.Second
)

// backlog decides which rows may be delivered. It lets a row wait only for a quota that it needs, or for an
// earlier row with one of its keys. Between rounds, an entry without earlier ones is in free or in a queue.
type backlog struct {
	count, arrivals uint64
	// retryRound is the last round that has picked delayed entries.
	round, retryRound uint64
	// last has the newest entry of each key.
	last   map[string]*entry
	free   []*entry
	queues map[string]*quotaQueue
	// due is when to look at the queues again.
	due time.Time
	// finished counts the entries that the last retry has finished. It bounds how many followers the next
	// one takes along, which are wasted if the entry before them is delayed again.
	finished int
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

// pick reports whether an entry may be delivered in this round.
func (b *backlog) pick(e *entry) bool {
	if e.round == b.round || slices.ContainsFunc(e.earlier, func(before *entry) bool { return before.round != b.round }) {
		return false
	}
	e.round, e.queue = b.round, nil
	return true
}

// turnFor returns the quota for which older entries wait ahead of a picked one, or "". The entry is delivered
// all the same, because only the cluster can tell that it is a repeat or a merge, which needs no room.
func (b *backlog) turnFor(e *entry) string {
	if e.queue != nil && e.queue.name != quotaUploads {
		return ""
	}
	for _, name := range e.quotas {
		if b.queues[name] != nil {
			return name
		}
	}
	return ""
}

// pickDelayed returns the delayed entries to try now, in their order.
func (b *backlog) pickDelayed(now time.Time) (picked []*entry) {
	bytes := 0
	fits := func(e *entry) bool { return fitsBatch(len(picked), bytes, e.size) }
	take := func(e *entry) {
		picked = append(picked, e)
		bytes += e.size
	}
	for _, q := range b.dueQueues(now) {
		for n := 0; n < q.window && q.waiting.Len() > 0 && fits(q.waiting.Front().Value.(*entry)); n++ {
			e := q.waiting.Remove(q.waiting.Front()).(*entry)
			e.round, e.queue = b.round, q
			take(e)
		}
	}
	for len(b.free) > 0 && fits(b.free[0]) {
		b.pick(b.free[0])
		take(b.free[0])
		b.free = b.free[1:]
	}
	limit := len(picked) + 2*b.finished
	for i := 0; i < len(picked); i++ {
		for _, e := range picked[i].later {
			if len(picked) < limit && fits(e) && b.pick(e) {
				take(e)
			}
		}
	}
	if len(picked) > 0 {
		b.retryRound = b.round
	}
	slices.SortFunc(picked, func(a, b *entry) int { return cmp.Compare(a.arrival, b.arrival) })
	return picked
}

// batchBytes bounds a delivery of several rows, so that it passes a proxy with the usual limit of 1 MiB.
const batchBytes = 512 << 10

// fitsBatch reports whether a delivery with so many rows and bytes has room for another row.
func fitsBatch(rows, bytes, size int) bool {
	return rows == 0 || rows < registry.MaxOutboxRows && bytes+size <= batchBytes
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
	finished := 0
	for _, o := range outcomes {
		switch {
		case o.finished:
			b.remove(o.entry)
			finished++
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
	longest := min(max(longestPause, time.Duration(len(b.queues))*pausePerQueue), crowdedPause)
	for q, entries := range returned {
		for _, e := range slices.Backward(entries) {
			q.waiting.PushFront(e)
		}
		q.window, q.pause = 1, min(max(2*q.pause, firstPause), longest)
		q.due = now.Add(q.pause)
		b.noteDue(q)
	}
	if b.retryRound == b.round {
		b.finished = finished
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
