package lockqueue

import (
	"context"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// keptChanges is how many changes an observer may fall behind before it has to list the locks again.
const keptChanges = 1 << 16

// changeLog remembers the latest changes of holders. It stores nothing for an observer between two calls.
type changeLog struct {
	// epoch begins each cursor, so that those of other leaders are recognized.
	epoch string

	mu sync.Mutex
	// ring has the change with the number n at n % keptChanges, and next is the number of the next change.
	ring []fsm.HolderChange
	next uint64
	// observers has the waiting calls by the name or prefix that they ask for.
	observers map[string]map[*observer]bool
}

func newChangeLog() changeLog {
	return changeLog{epoch: strconv.FormatUint(rand.Uint64(), 36) + ".", observers: make(map[string]map[*observer]bool)}
}

// observer is one call of [Queues.AwaitChanges].
type observer struct {
	filter registry.LockFilter
	caller *registry.Caller
	// from is the number of the first change that may concern the observer.
	from  uint64
	woken chan struct{}
}

func (o *observer) key() string { return max(o.filter.Name, o.filter.Prefix) }

func (o *observer) wants(change fsm.HolderChange) bool {
	return rules.MatchesLock(o.filter, change.ProcessID) && o.caller.MayUse(change.Kind)
}

func (c *changeLog) add(changes []fsm.HolderChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, change := range changes {
		if !change.Lock {
			continue
		}
		if len(c.ring) < keptChanges {
			c.ring = append(c.ring, change)
		}
		c.ring[c.next%keptChanges] = change
		for length := 0; length <= len(change.ProcessID) && len(c.observers) > 0; length++ {
			for o := range c.observers[change.ProcessID[:length]] {
				if o.wants(change) {
					c.remove(o)
					close(o.woken)
				}
			}
		}
		c.next++
	}
}

// remove ends the wait of an observer, which has missed nothing until now.
func (c *changeLog) remove(o *observer) {
	same := c.observers[o.key()]
	if !same[o] {
		return
	}
	o.from = c.next
	delete(same, o)
	if len(same) == 0 {
		delete(c.observers, o.key())
	}
}

// Changes names the locks whose holder has changed. See [registry.LockChanges].
type Changes struct {
	Changed []fsm.HolderChange
	Cursor  string
	Relist  bool
}

// AwaitChanges returns the changes after a cursor. If there are none, it waits for the first, until the
// wait is over, ctx is done or the leadership ends.
func (l *Queues) AwaitChanges(ctx context.Context, filter registry.LockFilter, caller *registry.Caller, cursor string, wait time.Duration) Changes {
	c := &l.changes
	o := &observer{filter: filter, caller: caller, woken: make(chan struct{})}
	number, ours := strings.CutPrefix(cursor, c.epoch)
	from, err := strconv.ParseUint(number, 10, 64)
	c.mu.Lock()
	defer c.mu.Unlock()
	if !ours || err != nil {
		from = c.next + 1
	}
	o.from = from
	if found := c.read(o); found.Relist || len(found.Changed) > 0 || wait <= 0 {
		return found
	}
	if c.observers[o.key()] == nil {
		c.observers[o.key()] = make(map[*observer]bool)
	}
	c.observers[o.key()][o] = true
	c.mu.Unlock()
	l.config.Wake() // a log without a leader's ticks must now let time pass
	timeout := time.NewTimer(wait)
	defer timeout.Stop()
	select {
	case <-o.woken:
	case <-timeout.C:
	case <-ctx.Done():
	case <-l.config.Ended:
	}
	c.mu.Lock()
	c.remove(o)
	return c.read(o)
}

// read returns a page of changes, with each lock once.
func (c *changeLog) read(o *observer) (found Changes) {
	if o.from > c.next || c.next-o.from > keptChanges {
		o.from, found.Relist = c.next, true
	}
	seen := make(map[string]bool)
	for ; o.from < c.next && len(found.Changed) < registry.WatchPageRows; o.from++ {
		if change := c.ring[o.from%keptChanges]; o.wants(change) && !seen[change.ProcessID] {
			seen[change.ProcessID] = true
			found.Changed = append(found.Changed, change)
		}
	}
	found.Cursor = c.epoch + strconv.FormatUint(o.from, 10)
	return found
}

// Observed reports whether an observer is waiting.
func (l *Queues) Observed() bool {
	l.changes.mu.Lock()
	defer l.changes.mu.Unlock()
	return len(l.changes.observers) > 0
}
