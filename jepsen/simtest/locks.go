package simtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// The locks for which the clients contend.
const (
	lockPrefix     = "locks/"
	permanentLock  = lockPrefix + "contended"
	temporaryLock  = lockPrefix + "temporary"
	semaphore      = lockPrefix + "semaphore"
	semaphoreSlots = 2
)

// lockLoad has clients that call [client.Lock], and one that observes them.
type lockLoad struct {
	*simulation
	observer *client.Client

	locksMu sync.Mutex
	// latest has the grant with the highest fencing token so far, for each lock and slot.
	latest   map[string]*client.Lease
	observed map[string]observation
}

// observation is the last holder that the observer has seen, and whether it has since seen the lock free.
type observation struct {
	token uint64
	freed bool
}

// startLockClients starts clients that take turns on the locks until ctx is done. The returned function
// checks, after the faults, that the observer still follows.
func (s *simulation) startLockClients(ctx context.Context, running *sync.WaitGroup) (checkEnd func()) {
	if s.settings.LockClients == 0 {
		return nothing
	}
	l := &lockLoad{simulation: s, latest: make(map[string]*client.Lease), observed: make(map[string]observation)}
	for _, host := range workerHosts[:s.settings.LockClients] {
		c := s.dial(s.network.Attach(clientHost(host)))
		l.observer = c
		repeat := func(maxPause time.Duration, turn func()) {
			running.Go(func() {
				for retry.Sleep(ctx, rand.N(maxPause)) {
					turn()
				}
			})
		}
		// With two goroutines of each client, a queue has several waiters.
		for range 2 {
			repeat(2*s.settings.LeaseTTL, func() { l.hold(ctx, c, permanentLock) })
			repeat(2*s.settings.LeaseTTL, func() { l.hold(ctx, c, semaphore, client.WithSlots(semaphoreSlots), client.WithTemporary()) })
		}
		// These pauses often leave the lock free until it is deleted.
		repeat(time.Minute, func() { l.holdTemporary(ctx, c) })
	}
	s.background.Go(l.observe)
	return l.checkObserverFollows
}

// hold takes a lock, and keeps it over some renewals. One holder in five exits without a release, and one
// wait in four is canceled unless it ends soon.
func (l *lockLoad) hold(ctx context.Context, c *client.Client, name string, options ...client.LeaseOption) {
	ttl := l.settings.LeaseTTL
	holding, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(oneOf(rand.N(ttl), time.Hour, time.Hour, time.Hour), cancel)
	before := l.latestToken(name)
	lease, err := client.Lock(holding, c, name, ttl, options...)
	patience.Stop()
	if err != nil {
		switch {
		case ctx.Err() != nil:
		case holding.Err() != nil:
			l.count("lock-canceled")
		default:
			l.violated("Lock gives up: %v", err)
		}
		return
	}
	defer lease.Close()
	l.count("lock")
	if token := lease.Lease().FencingToken; token <= before {
		l.violated("the fencing tokens of %s go back: %d after %d", name, token, before)
	}
	if name == semaphore {
		l.checkSlot(lease)
	}
	l.checkGrant(lease)
	retry.Sleep(lease.Context(), time.Millisecond+rand.N(oneOf[time.Duration](1, 3)*ttl))
	if rand.IntN(5) > 0 {
		_ = lease.Release(ctx) // the client repeats a release that fails
	}
}

// holdTemporary also counts the grants that follow a deletion.
func (l *lockLoad) holdTemporary(ctx context.Context, c *client.Client) {
	before := l.latestToken(temporaryLock)
	_, err := c.GetProcess(ctx, temporaryLock)
	l.hold(ctx, c, temporaryLock, client.WithTemporary())
	if before > 0 && errors.Is(err, registry.ErrNotFound) && l.latestToken(temporaryLock) > before {
		l.count("lock-deleted")
	}
}

// latestToken returns 0 before the first grant, and for a semaphore.
func (l *lockLoad) latestToken(name string) uint64 {
	l.locksMu.Lock()
	defer l.locksMu.Unlock()
	if lease := l.latest[name]; lease != nil {
		return lease.Lease().FencingToken
	}
	return 0
}

// checkSlot limits the holders of the semaphore, given that each slot has only one.
func (l *lockLoad) checkSlot(lease *client.Lease) {
	l.count("lock-slot")
	id := lease.Lease().ProcessID
	if slices.Index(rules.LockIDs(semaphore, semaphoreSlots), id) != lease.Slot() {
		l.violated("a semaphore of %d slots grants %s as slot %d", semaphoreSlots, id, lease.Slot())
	}
}

// checkGrant checks that no two grants have one fencing token, and that the earlier one is no longer trusted.
func (l *lockLoad) checkGrant(lease *client.Lease) {
	l.locksMu.Lock()
	defer l.locksMu.Unlock()
	id := lease.Lease().ProcessID
	earlier, latest := l.latest[id], lease
	// The response of a grant can be overtaken by that of the next one.
	if earlier != nil && earlier.Lease().FencingToken > latest.Lease().FencingToken {
		earlier, latest = latest, earlier
	}
	l.latest[id] = latest
	if earlier == nil {
		return
	}
	earlierToken, latestToken := earlier.Lease().FencingToken, latest.Lease().FencingToken
	if earlierToken == latestToken || earlier.TrustLeft() > 0 {
		l.violated("a lock has two holders: %s, with the fencing tokens %d and %d", id, earlierToken, latestToken)
	}
}

// observe follows all locks until the run ends.
func (l *lockLoad) observe() {
	for changed, err := range client.ObserveLocks(l.ctx, l.observer, registry.LockFilter{Prefix: lockPrefix}) {
		if err != nil {
			l.violated("ObserveLocks gives up: %v", err)
		}
		for _, lock := range changed {
			l.checkObservation(lock)
		}
	}
}

// checkObservation checks that a change is news: a later holder, or the first vacancy after a holder.
func (l *lockLoad) checkObservation(lock registry.LockStatus) {
	l.count("lock-observed")
	l.locksMu.Lock()
	defer l.locksMu.Unlock()
	switch last := l.observed[lock.Name]; {
	case lock.Holder == "" && last.token > 0 && !last.freed:
		l.observed[lock.Name] = observation{last.token, true}
	case lock.FencingToken > last.token:
		l.observed[lock.Name] = observation{token: lock.FencingToken}
	default:
		l.violated("an observer goes back: it sees %+v after %+v", lock, last)
	}
}

// checkObserverFollows checks that the observer sees a new holder, and then the expiry of its lease.
func (l *lockLoad) checkObserverFollows() {
	const name = lockPrefix + "last"
	lease, err := client.Lock(l.ctx, l.observer, name, l.settings.LeaseTTL)
	l.must(err)
	for _, freed := range []bool{false, true} {
		want := observation{lease.Lease().FencingToken, freed}
		seen := l.await(recoveryLimit, func() bool {
			l.locksMu.Lock()
			defer l.locksMu.Unlock()
			return l.observed[name] == want
		})
		if !seen {
			l.abort("an observer misses a change of %s: %+v", name, want)
		}
		lease.Close()
	}
}
