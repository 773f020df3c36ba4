package simtest

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// contendedLock is a lock for which several clients call [client.Lock].
type contendedLock struct {
	*simulation

	latestMu sync.Mutex
	// latest is the grant with the highest fencing token so far.
	latest *client.Lease
}

// startLockClients starts clients that take turns on one lock until ctx is done.
func (s *simulation) startLockClients(ctx context.Context, running *sync.WaitGroup) {
	lock := &contendedLock{simulation: s}
	for _, host := range workerHosts[:s.settings.LockClients] {
		c := s.dial(s.network.Attach(clientHost(host)))
		running.Go(func() {
			for retry.Sleep(ctx, rand.N(2*s.settings.LeaseTTL)) {
				lock.hold(ctx, c)
			}
		})
	}
}

// hold takes the lock, and keeps it over some renewals. One holder in five exits without a release.
func (l *contendedLock) hold(ctx context.Context, c *client.Client) {
	lease, err := client.Lock(ctx, c, "locks/contended", l.settings.LeaseTTL)
	if err != nil {
		if ctx.Err() == nil {
			l.violated("Lock gives up: %v", err)
		}
		return
	}
	defer lease.Close()
	l.count("lock")
	l.checkGrant(lease)
	retry.Sleep(lease.Context(), time.Millisecond+rand.N(oneOf[time.Duration](1, 3)*l.settings.LeaseTTL))
	if rand.IntN(5) > 0 {
		_ = lease.Release(ctx) // the client repeats a release that fails
	}
}

// checkGrant checks that no two grants have one fencing token, and that the earlier one is no longer trusted.
func (l *contendedLock) checkGrant(lease *client.Lease) {
	l.latestMu.Lock()
	defer l.latestMu.Unlock()
	earlier := l.latest
	l.latest = lease
	if earlier == nil {
		return
	}
	// The response of a grant can be overtaken by that of the next one.
	if earlier.Lease().FencingToken > lease.Lease().FencingToken {
		earlier, l.latest = lease, earlier
	}
	earlierToken, latestToken := earlier.Lease().FencingToken, l.latest.Lease().FencingToken
	if earlierToken == latestToken || earlier.TrustLeft() > 0 {
		l.violated("a lock has two holders, with the fencing tokens %d and %d", earlierToken, latestToken)
	}
}
