package client

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// Lease is a handle to a held lease. It renews the lease in the background until it is released or
// lost, and fences every write with the lease's token. All methods are safe for concurrent use. The
// package documentation explains the trust window.
//
// Always call [Lease.Release] or [Lease.Close]; otherwise the handle keeps renewing the lease until
// the client is closed.
type Lease struct {
	leaseOptions
	registry registry.Registry
	// lifetime is canceled when the client closes.
	lifetime context.Context
	// clock is the boot clock, which continues while the machine is suspended.
	clock  func() time.Duration
	logger *slog.Logger

	ctx    context.Context
	cancel context.CancelCauseFunc
	lost   chan struct{}
	// keeperDone is closed when the handle has ended and no renewal is in flight.
	keeperDone chan struct{}

	mu sync.Mutex
	// stopKeeper is called when the handle ends.
	stopKeeper func()
	lease      registry.ProcessLease
	// sent is when the last successful claim or renewal was first sent.
	sent time.Duration
	// failed is the error of the last renewal.
	failed error
	// end is why the handle ended. Writes are allowed until trust ends, unless
	// writesBarred is set.
	end          *leaseError
	writesBarred bool

	releasing sync.Mutex
	// released is set when there is nothing left to release.
	released bool
}

// Claim acquires the lease of a process for owner, and returns a [Lease] that keeps it renewed. ttl
// is truncated to whole milliseconds. Claim does not wait for the lock: if another owner holds the
// lease, it returns a [*BusyError].
//
// ctx bounds the claim, and is the parent of [Lease.Context]. Canceling it does not release the
// lease; call [Lease.Release]. If ctx is done while the request is in flight, Claim finds out whether
// the lease was granted, and if so still returns the handle. That takes up to five seconds after a
// cancellation and one second after a deadline, and requires the client's own sessions.
//
// Claim is idempotent: the same owner and incarnation get a live lease back, with the same tokens
// and a full TTL. After an unknown outcome, or a restart that preserved the identity, simply claim
// again. Two applications that share an identity would both hold the lease, so use [LocalOwner] to
// get a unique one.
//
// Errors: [*BusyError], [registry.ErrInvalidArgument] for ttl or an option, [registry.ErrNotFound],
// [registry.ErrTerminal], [registry.ErrOutcomeUnknown], and [ErrLeaseLost] if the response arrived
// too late to trust the lease, which Claim then releases unless owner held it before.
func (c *Client) Claim(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	return Claim(ctx, c, processID, owner, ttl, opts...)
}

// Claim is like [Client.Claim] for any registry, such as the in-memory one in tests. The methods of
// r must return when their context is done.
func Claim(ctx context.Context, r registry.Registry, processID string, owner registry.LeaseOwnerIdentity, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	l, err := newLease(ctx, r, ttl, opts)
	if err != nil {
		return nil, err
	}
	l.sent = l.clock()
	claim := l.registry.ClaimProcessLease
	if l.reclaim {
		claim = func(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
			return ClaimOrReclaim(ctx, l.registry, processID, owner, ttlMs)
		}
	}
	outcome, err := claim(ctx, processID, owner, l.ttlMs())
	if err == nil && outcome.Busy != nil {
		err = &BusyError{Holder: *outcome.Busy}
	}
	if err != nil {
		l.cancel(err)
		return nil, err
	}
	l.lease = *outcome.Acquired
	if _, err := l.startKeeper(); err != nil {
		l.releaseUnused(ctx)
		return nil, err
	}
	return l, nil
}

// Keep returns a handle that renews a lease granted by [Client.ClaimNext]. sent is the reading of
// [Clock] from before that request was sent, where the trust window starts. If a renewal is already
// due, as after a long poll, Keep renews the lease first. Errors are as for [Client.Claim], except
// for BusyError.
func Keep(ctx context.Context, r registry.Registry, granted registry.ProcessLease, sent, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	l, err := newLease(ctx, r, ttl, opts)
	if err != nil {
		return nil, err
	}
	l.lease, l.sent = granted, sent
	if l.clock() >= sent+l.renewEvery {
		renewal := l.renew(withAttemptTimeout(ctx, l.renewEvery))
		if renewal.err != nil {
			l.cancel(renewal.err)
			return nil, renewal.err
		}
		l.recordRenewal(renewal, 0)
	}
	return l.startKeeper()
}

// Clock returns the monotonic clock that measures the trust window of r's leases. For a [Client] it
// is the boot clock, which cannot be set and keeps running during system suspend. The in-memory
// registry has its own clock, so that tests can advance it.
func Clock(r registry.Registry) func() time.Duration {
	switch r := r.(type) {
	case *Client:
		return r.options.bootClock
	case interface{ LeaseClock() time.Duration }:
		return r.LeaseClock
	}
	return bootclock.Now
}

var noLogger = slog.New(slog.DiscardHandler)

// newLease validates the arguments, and returns a handle without a lease.
func newLease(ctx context.Context, r registry.Registry, ttl time.Duration, opts []LeaseOption) (*Lease, error) {
	o, err := newLeaseOptions(ttl, opts)
	if err = cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent("registry", r), err); err != nil {
		return nil, err
	}
	l := &Lease{leaseOptions: o, registry: r, lifetime: context.Background(), clock: Clock(r), logger: noLogger}
	if c, ok := r.(*Client); ok {
		l.lifetime, l.logger = c.ctx, c.options.logger
	}
	l.lost, l.keeperDone = make(chan struct{}), make(chan struct{})
	// Call options of the claim, such as a request ID, must not apply to the work.
	l.ctx, l.cancel = context.WithCancelCause(registry.WithOptions(ctx, registry.CallOptions{}))
	return l, nil
}

// Context returns the context for work done under the lease. It is canceled when the handle is
// closed or the lease is lost, at the latest one stop time before the trust window ends: see
// [WithStopTime]. [context.Cause] then matches [ErrLeaseLost] or [ErrLeaseClosed]. It is also
// canceled with the context passed to Claim.
//
// After a system suspend, cancellation can be up to a second late. Before an external side effect,
// call [Lease.Err], which checks the clock.
func (l *Lease) Context() context.Context { return l.ctx }

// Lost returns a channel that is closed when the lease is lost. Releasing or closing the handle
// does not close it.
func (l *Lease) Lost() <-chan struct{} { return l.lost }

// Err returns nil while the handle holds the lease, and afterwards an error that matches
// [ErrLeaseLost] or [ErrLeaseClosed]. It checks the clock, so it detects expiry immediately after a
// process pause.
func (l *Lease) Err() error {
	l.lockAndCheckTime()
	defer l.mu.Unlock()
	if l.end == nil {
		return nil
	}
	return l.end
}

// TrustLeft returns how long the lease remains trusted if no further renewal succeeds. The work
// must have stopped by then.
func (l *Lease) TrustLeft() time.Duration {
	now := l.lockAndCheckTime()
	defer l.mu.Unlock()
	return l.trustLeft(now)
}

// Lease returns the lease as of its last renewal. Its expiry is on the cluster's clock; for local
// decisions use [Lease.TrustLeft].
func (l *Lease) Lease() registry.ProcessLease {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lease
}

// Fence returns the fence, which holds the fencing token, for external resources and for writes
// that the handle has no method for. The cluster rejects it once another owner has acquired the
// lease.
func (l *Lease) Fence() *registry.Fence {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lease.Fence()
}

// lockAndCheckTime locks the handle and ends it if its time has run out. The
// caller unlocks it.
func (l *Lease) lockAndCheckTime() (now time.Duration) {
	l.mu.Lock()
	now = l.clock()
	if l.end == nil && now >= l.sent+l.workTime() {
		l.finish(l.expiredError(now), false)
	}
	return now
}

// trustLeft needs the lock.
func (l *Lease) trustLeft(now time.Duration) time.Duration {
	if l.writesBarred {
		return 0
	}
	return max(0, l.sent+l.trustTime()-now)
}

// finish ends the handle; the first reason stays. It needs the lock.
func (l *Lease) finish(why *leaseError, barred bool) {
	l.writesBarred = l.writesBarred || barred
	if l.end != nil {
		return
	}
	l.end = why
	l.cancel(why)
	if l.stopKeeper != nil {
		l.stopKeeper()
	}
	if why.reason == ErrLeaseLost {
		close(l.lost)
	}
}

// Close stops renewing the lease and leaves it to expire. Until then no other owner can claim it,
// but the same incarnation can. [Client.Close] closes all of the client's handles. Close waits for
// the renewal goroutine to exit. It is idempotent, and [Lease.Release] still works after it.
func (l *Lease) Close() {
	l.mu.Lock()
	l.writesBarred = true
	if l.end == nil {
		l.finish(&leaseError{reason: ErrLeaseClosed, processID: l.lease.ProcessID}, true)
	}
	l.mu.Unlock()
	<-l.keeperDone
}
