package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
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
	tableEntry
	key      claimKey
	registry registry.Registry
	// lifetime is canceled when the client closes.
	lifetime context.Context
	// clock is the boot clock, which continues while the machine is suspended.
	clock  func() time.Duration
	logger *slog.Logger
	// lockedBy is the client through which Lock has acquired the lease, or nil. queueRelease then
	// keeps repeated calls of Release from filling that client's queue.
	lockedBy     *Client
	queueRelease sync.Once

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

	// endedBy is the other handle whose release has ended this one.
	endedBy atomic.Pointer[Lease]
	// releaseLock guards the fields below. Unlike a mutex, a channel lets a claim stop waiting.
	releaseLock chan struct{}
	// released is set when there is nothing left to release.
	released bool
	// unsettled is the first release that the cluster has neither confirmed nor rejected.
	unsettled *releaseCall
	// forgotten means that it was dropped after a TTL, which a lease can outlast during an outage.
	forgotten bool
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
// again. Goroutines or applications that share an identity therefore do not exclude each other: use
// [Lock] for that. Claim logs a warning if this program already has a live handle of the lease.
//
// If this program is releasing that lease, Claim waits. If a release had an unknown outcome or did
// not reach a leader, a Claim within one TTL first repeats it, and fails if that fails. The new
// handle then has new tokens.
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
	l.key = claimKey{processID, owner.OwnerID, owner.IncarnationID}
	if err := l.claim(ctx, owner); err != nil {
		l.discard(err)
		return nil, err
	}
	if slices.ContainsFunc(handles.otherHolders(l), func(other *Lease) bool { return other.Err() == nil }) {
		warningLogger(r).Warn("Claim re-entered a lease that this program already holds; use client.Lock for mutual exclusion", "process", processID, "owner", owner.OwnerID)
	}
	l.addToContext(processID)
	return l, nil
}

// claim acquires a lease that no earlier release of this program can free.
func (l *Lease) claim(ctx context.Context, owner registry.LeaseOwnerIdentity) error {
	for _, releaser := range handles.beginClaim(l) {
		if releaser.mayBeLiveIn(l.registry) {
			if err := releaser.settleRelease(ctx, l.registry); err != nil {
				return err
			}
		}
	}
	for {
		l.sent = l.clock()
		outcome, err := l.sendClaim(ctx, owner)
		if err != nil {
			return err
		}
		if outcome.Busy != nil {
			return &BusyError{Holder: *outcome.Busy}
		}
		l.lease = *outcome.Acquired
		releaser, err := l.startKeeper()
		if err != nil {
			l.releaseUnused(ctx)
		}
		if releaser == nil {
			return err
		}
		// The release overlapped this claim, or went through another client.
		if err := releaser.settleRelease(ctx, l.registry); err != nil {
			return err
		}
		ctx = withoutRequestID(ctx) // or the cluster would repeat its response
	}
}

func (l *Lease) sendClaim(ctx context.Context, owner registry.LeaseOwnerIdentity) (registry.ProcessLeaseClaimOutcome, error) {
	if l.reclaim {
		return ClaimOrReclaim(ctx, l.registry, l.key.processID, owner, l.ttlMs())
	}
	return l.registry.ClaimProcessLease(ctx, l.key.processID, owner, l.ttlMs())
}

func withoutRequestID(ctx context.Context) context.Context {
	options := registry.OptionsFrom(ctx)
	options.Session = nil
	return registry.WithOptions(ctx, options)
}

// discard cleans up a handle that the caller does not get.
func (l *Lease) discard(cause error) {
	handles.remove(l, claiming)
	l.cancel(cause)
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
	if err := l.keep(ctx, granted, sent); err != nil {
		return nil, err
	}
	return l, nil
}

// keep starts to renew a lease that was granted to a request from the time sent.
func (l *Lease) keep(ctx context.Context, granted registry.ProcessLease, sent time.Duration) error {
	l.lease, l.sent = granted, sent
	l.key = claimKey{granted.ProcessID, granted.Owner.OwnerID, granted.Owner.IncarnationID}
	handles.beginClaim(l)
	if l.clock() >= sent+l.renewEvery {
		renewal := l.renew(withAttemptTimeout(ctx, l.renewEvery))
		if renewal.err != nil {
			l.discard(renewal.err)
			return renewal.err
		}
		l.recordRenewal(renewal, 0)
	}
	releaser, err := l.startKeeper()
	if releaser != nil {
		err = l.endedByOther()
	}
	if err != nil {
		l.discard(err)
	}
	return err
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
	if o.lock != (lockOptions{}) {
		return nil, invalid("opts", "WithMaxWait, WithOwnerName, WithPermanent, WithTemporary, WithKind and WithSlots apply only to client.Lock")
	}
	return newHandle(ctx, r, o), nil
}

func newHandle(ctx context.Context, r registry.Registry, o leaseOptions) *Lease {
	l := &Lease{leaseOptions: o, registry: r, lifetime: context.Background(), clock: Clock(r), logger: noLogger}
	if c, ok := r.(*Client); ok {
		l.lifetime, l.logger = c.ctx, c.options.logger
	}
	l.lost, l.keeperDone = make(chan struct{}), make(chan struct{})
	l.releaseLock = make(chan struct{}, 1)
	// Call options of the claim, such as a request ID, must not apply to the work.
	l.ctx, l.cancel = context.WithCancelCause(registry.WithOptions(ctx, registry.CallOptions{}))
	return l
}

// Context returns the context for work done under the lease. It is canceled when the handle is
// closed or the lease is lost, at the latest one stop time before the trust window ends: see
// [WithStopTime]. [context.Cause] then matches [ErrLeaseLost] or [ErrLeaseClosed]. It is also
// canceled with the context passed to Claim.
//
// After a system suspend, cancellation can be up to a second late. Before an external side effect,
// call [Lease.Err], which checks the clock.
func (l *Lease) Context() context.Context { return l.ctx }

// Lost returns a channel that is closed when the lease is lost, or released through another handle.
// Releasing or closing this handle does not close it.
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
	if errors.Is(why.reason, ErrLeaseLost) {
		close(l.lost)
	}
	if barred {
		handles.remove(l, holding)
	} else { // the handle is still trusted during its stop time
		time.AfterFunc(l.ttl, func() { handles.remove(l, holding) })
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
