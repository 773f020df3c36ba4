package lockqueue

import "time"

// A client that polls gets a lock only if it finds the lock free, which a busy queue never is. So while
// a client is polling, a queue leaves a gap after gapGrants and gapInterval.
const (
	gapGrants   = 8
	gapInterval = 5 * time.Second
	// These take their place after a gap that a client has used, since the reads then come from waiters.
	usedGapGrants   = 2
	usedGapInterval = time.Second
	// gapLength covers the longest pause between two reads of a client that polls.
	gapLength = 300 * time.Millisecond
	// maxPollInterval is the longest pause between two claims by which a gap is extended. It covers a
	// claim every second.
	maxPollInterval = 1200 * time.Millisecond
)

// gap decides when one queue leaves its lock free.
type gap struct {
	// end is when the last gap ended or will end, and grants counts the turns since for which a waiter had to wait.
	end    time.Time
	grants int
	// used means that a client has taken the lock in the last gap.
	used bool
	// polled is when a client last polled, and length is the gap that this client needs.
	polled time.Time
	length time.Duration
	denied time.Time
}

// notePoll records that a client has read the lease, or will claim it again after the interval.
func (g *gap) notePoll(interval time.Duration) {
	now := time.Now()
	if length := gapLength + interval; now.Add(length).After(g.polled.Add(g.length)) {
		g.polled, g.length = now, length
	}
}

// noteDenial records a claim that has found the lock held. A single one may never be repeated, so only
// the second extends the gap.
func (g *gap) noteDenial() {
	interval := time.Since(g.denied)
	if interval > maxPollInterval {
		interval = 0
	}
	g.denied = time.Now()
	g.notePoll(interval)
}

func (g *gap) remembersPoller() bool { return time.Since(g.polled) < maxPollInterval }

// left begins a gap if one is due, and returns how long the lock must stay free.
func (g *gap) left() time.Duration {
	grants, interval := gapGrants, gapInterval
	if g.used {
		grants, interval = usedGapGrants, usedGapInterval
	}
	if g.grants >= grants && time.Since(g.end) >= interval && time.Since(g.polled) <= g.length {
		g.grants, g.used, g.end = 0, false, time.Now().Add(g.length)
	}
	return time.Until(g.end)
}

func (g *gap) isOpen() bool { return time.Now().Before(g.end) }

// close ends the gap once the lock is taken. used says that a client that polls has taken it.
func (g *gap) close(used bool) {
	if g.isOpen() {
		g.used, g.end = used, time.Now()
	}
}

// Polled records that a client, which may be polling, has read a lease. l may be nil.
func (l *Queues) Polled(id string) {
	l.eachGap(id, func(g *gap) { g.notePoll(0) })
}

// Denied records that a claim outside the queue has found a lease held. l may be nil.
func (l *Queues) Denied(id string) { l.eachGap(id, (*gap).noteDenial) }

func (l *Queues) eachGap(id string, note func(*gap)) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, q := range l.queuesOf(id) {
		note(&q.gap)
	}
}
