package simtest

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/jepsen/workload"
	"github.com/holdfast-registry/holdfast/registry"
)

// The locks for which the clients contend.
const (
	lockPrefix    = "locks/"
	permanentLock = lockPrefix + "contended"
	temporaryLock = lockPrefix + "temporary"
	// mixedName is taken with each of [history.MixedSlots].
	mixedName = lockPrefix + history.MixedName
)

// lockLoad has clients that call [client.Lock], and one that observes them.
type lockLoad struct {
	*simulation
	observer *client.Client

	locksMu sync.Mutex
	// latest has the grant with the highest fencing token so far, for each lock and slot.
	latest   map[string]*client.Lease
	observed map[string]observation
	// mixed has the trusted handles of mixedName, with the numbers of slots of their calls.
	mixed []mixedHolder
}

type mixedHolder struct {
	lease *client.Lease
	slots uint32
}

// observation is the last holder that the observer has seen, and whether it has since seen the lock free.
type observation struct {
	token uint64
	freed bool
}

// startLockClients starts clients that take turns on the locks until ctx is done. The returned function
// checks, after the faults, that the observer still follows, and that no number of slots starves.
func (s *simulation) startLockClients(ctx context.Context, running *sync.WaitGroup) (checkEnd func()) {
	if s.settings.LockClients == 0 {
		return nothing
	}
	l := &lockLoad{simulation: s, latest: make(map[string]*client.Lease), observed: make(map[string]observation)}
	for _, host := range workerHosts[:s.settings.LockClients] {
		c := s.dial(s.network.Attach(clientHost(host)))
		l.observer = c
		raising, cancel := context.WithTimeout(ctx, recoveryLimit)
		l.must(workload.AwaitNewestFormat(raising, c))
		cancel()
		repeat := func(maxPause time.Duration, turn func()) {
			running.Go(func() {
				for retry.Sleep(ctx, rand.N(maxPause)) {
					turn()
				}
			})
		}
		// With two goroutines of each client, a queue has several waiters.
		for range 2 {
			repeat(2*s.settings.LeaseTTL, func() { l.hold(ctx, c, permanentLock, 0) })
			repeat(s.settings.LeaseTTL, func() { l.hold(ctx, c, mixedName, oneOf(history.MixedSlots...)) })
		}
		// These pauses often leave the lock free until it is deleted.
		repeat(time.Minute, func() { l.holdTemporary(ctx, c) })
	}
	s.background.Go(l.observe)
	return func() {
		l.checkObserverFollows()
		l.checkTurns()
	}
}

// lock takes a slot, or the lock if slots is 0.
func (l *lockLoad) lock(ctx context.Context, c *client.Client, name string, slots uint32) (*client.Lease, error) {
	var options []client.LeaseOption
	if slots > 0 {
		options = append(options, client.WithSlots(int(slots)))
	}
	if name == permanentLock {
		options = append(options, client.WithPermanent())
	}
	return client.Lock(ctx, c, name, l.settings.LeaseTTL, options...)
}

// hold takes a lock, and keeps it over some renewals. One holder in five exits without a release, and one
// wait in four is canceled unless it ends soon.
func (l *lockLoad) hold(ctx context.Context, c *client.Client, name string, slots uint32) {
	ttl := l.settings.LeaseTTL
	holding, cancel := context.WithCancel(ctx)
	defer cancel()
	patience := time.AfterFunc(oneOf(rand.N(ttl), time.Hour, time.Hour, time.Hour), cancel)
	before := l.latestToken(name)
	lease, err := l.lock(holding, c, name, slots)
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
	if name == mixedName {
		l.countMixed(slots, l.checkBound(lease, slots))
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
	l.hold(ctx, c, temporaryLock, 0)
	if before > 0 && errors.Is(err, registry.ErrNotFound) && l.latestToken(temporaryLock) > before {
		l.count("lock-deleted")
	}
}

// latestToken returns 0 before the first grant of the lock with this name. Slots do not count.
func (l *lockLoad) latestToken(name string) uint64 {
	l.locksMu.Lock()
	defer l.locksMu.Unlock()
	if lease := l.latest[name]; lease != nil {
		return lease.Lease().FencingToken
	}
	return 0
}

// checkBound checks a new holder of mixedName against the bounds of all its holders. It returns their
// numbers of slots in ascending order.
func (l *lockLoad) checkBound(lease *client.Lease, slots uint32) (numbers []uint32) {
	id := lease.Lease().ProcessID
	if slot := slices.Index(rules.LockIDs(mixedName, slots), id); slot < 0 || slots > 0 && slot != lease.Slot() {
		l.violated("a call for %d slots gets %s as slot %d", slots, id, lease.Slot())
	}
	l.locksMu.Lock()
	defer l.locksMu.Unlock()
	l.mixed = append(l.mixed, mixedHolder{lease, slots})
	l.mixed = slices.DeleteFunc(l.mixed, func(h mixedHolder) bool { return h.lease.TrustLeft() <= 0 })
	for _, h := range l.mixed {
		numbers = append(numbers, h.slots)
	}
	slices.Sort(numbers)
	if len(numbers) > 1 && len(numbers) > int(numbers[0]) {
		l.violated("a name has more holders than one of them allowed: with %s, they have asked for %v slots, where 0 is the lock", id, numbers)
	}
	return numbers
}

// countMixed counts a grant of mixedName. holders is the result of checkBound.
func (l *lockLoad) countMixed(slots uint32, holders []uint32) {
	if slots > 0 {
		l.count("lock-slot")
	}
	if slices.ContainsFunc(holders, func(other uint32) bool { return other != slots }) {
		l.count("lock-mixed")
	}
}

// checkTurns lets every number of slots contend for mixedName without a pause. Each has enough callers to
// keep the name from ever being free, so only the queue can give the others their turns.
func (l *lockLoad) checkTurns() {
	const callers, wantedTurns = 4, 8
	ctx, cancel := context.WithCancel(l.ctx)
	var contending sync.WaitGroup
	defer contending.Wait()
	defer cancel()
	turns := make([]atomic.Int64, len(history.MixedSlots))
	for i, slots := range history.MixedSlots {
		for range callers {
			contending.Go(func() {
				for l.takeTurn(ctx, slots) {
					turns[i].Add(1)
				}
			})
		}
	}
	for i, slots := range history.MixedSlots {
		if !l.await(recoveryLimit, func() bool { return turns[i].Load() >= wantedTurns }) {
			l.violated("the callers for %d slots starve, where 0 is the lock: they had %d turns", slots, turns[i].Load())
		}
	}
}

// takeTurn holds mixedName for a moment. It returns false once ctx is done.
func (l *lockLoad) takeTurn(ctx context.Context, slots uint32) bool {
	lease, err := l.lock(ctx, l.observer, mixedName, slots)
	if err != nil {
		if ctx.Err() == nil {
			l.violated("Lock gives up: %v", err)
		}
		return false
	}
	defer lease.Release(l.ctx)
	l.checkBound(lease, slots)
	return retry.Sleep(ctx, 200*time.Millisecond+rand.N(300*time.Millisecond))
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
