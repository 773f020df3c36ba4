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

// Lease is the handle of a lease. It renews the lease until it is released or
// lost, and adds the fence to every write. All methods are safe for concurrent
// use. The package comment explains how long the lease is trusted.
//
// Release or close every handle: otherwise it renews the lease until the client
// is closed.
type Lease struct {
	timings
	registry registry.Registry
	// clock is the boot clock, which continues while the machine is suspended.
	clock  func() time.Duration
	logger *slog.Logger

	ctx    context.Context
	cancel context.CancelCauseFunc
	lost   chan struct{}
	// keeperDone is closed when the handle has ended, and no renewal is under way.
	keeperDone chan struct{}

	mu sync.Mutex
	// stopKeeper is called when the handle ends.
	stopKeeper func()
	lease      registry.ProcessLease
	// sent is when the last answered request was first sent.
	sent time.Duration
	// failed is the error of the last renewal.
	failed error
	// end is why the handle ended. Writes are allowed until trust ends, unless
	// writesBarred is set.
	end          *leaseError
	writesBarred bool

	releasing sync.Mutex
	// released: there is nothing left to release.
	released bool
}

// Claim takes the lease of a process for an owner and keeps it renewed: see
// Lease. The ttl is cut to whole milliseconds. If another owner holds the
// lease, the error is a *BusyError with that lease.
//
// The context bounds the claim, and the handle's context descends from it. Its
// end does not release the lease: call Release. If it ends just when the lease is
// granted, Claim still returns the handle.
//
// The same owner and incarnation get a live lease back, with its tokens and a
// full ttl. So after OutcomeUnknown, or after a restart that kept the identity,
// just claim again. Two programs with the same identity would both hold the
// lease: LocalOwner returns a unique one.
//
// Errors: BusyError, InvalidArgument (ttl or an option), NotFound, Terminal,
// OutcomeUnknown, and ErrLeaseLost if the answer came too late.
func (c *Client) Claim(ctx context.Context, processID string, owner registry.LeaseOwnerIdentity, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	return Claim(ctx, c, processID, owner, ttl, opts...)
}

// Claim is Client.Claim for any registry, such as the one in memory in a test.
// Calls of the registry must return when their context ends.
func Claim(ctx context.Context, r registry.Registry, processID string, owner registry.LeaseOwnerIdentity, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	o, err := newLeaseOptions(ttl, opts)
	if err = cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent("registry", r), err); err != nil {
		return nil, err
	}
	l, lifetime := newLease(r)
	l.prepare(ctx, o.timings)
	l.sent = l.clock()
	claim := l.registry.ClaimProcessLease
	if o.reclaim {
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
	return l.startKeeper(lifetime)
}

// Keep returns the handle of a lease that was granted without one, by ClaimNext.
// sent is the time of Clock before that request was sent: trust counts from there. If
// the request waited for work for long, little trust is left, and Keep renews the lease
// first. Errors: as for Claim, except BusyError.
func Keep(ctx context.Context, r registry.Registry, granted registry.ProcessLease, sent, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	o, err := newLeaseOptions(ttl, opts)
	if err = cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent("registry", r), err); err != nil {
		return nil, err
	}
	l, lifetime := newLease(r)
	l.prepare(ctx, o.timings)
	l.lease, l.sent = granted, sent
	if l.clock() >= l.firstDue() {
		renewal := l.renew(withAttemptTimeout(ctx, l.renewEvery))
		if renewal.err != nil {
			l.cancel(renewal.err)
			return nil, renewal.err
		}
		l.recordRenewal(renewal, 0)
	}
	return l.startKeeper(lifetime)
}

// Clock returns the clock by which leases of a registry are trusted. That is the
// boot clock, which goes on while the machine is suspended and which nobody can
// set. The registry in memory has a clock of its own, so that tests can move it.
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

// newLease returns a handle without a lease, and the context that ends it with
// the client.
func newLease(r registry.Registry) (l *Lease, lifetime context.Context) {
	l = &Lease{registry: r, clock: Clock(r), logger: noLogger}
	if c, ok := r.(*Client); ok {
		l.logger = c.options.logger
		return l, c.ctx
	}
	return l, context.Background()
}

func (l *Lease) prepare(ctx context.Context, t timings) {
	l.timings = t
	l.lost, l.keeperDone = make(chan struct{}), make(chan struct{})
	// Options for the claim, such as a stamp, must not apply to the work.
	l.ctx, l.cancel = context.WithCancelCause(registry.WithOptions(ctx, registry.CallOptions{}))
}

// Context is for the work under the lease. It is cancelled when the handle
// ends, a stop time before trust ends. context.Cause then returns why:
// ErrLeaseLost or ErrLeaseClosed. It also ends with the context given to Claim.
//
// After a suspend of the machine it is cancelled up to a second late. Before a
// step that has effects outside the registry, call Err, which reads the clock.
func (l *Lease) Context() context.Context { return l.ctx }

// Lost is closed when the lease is lost, and stays open when the handle is
// closed.
func (l *Lease) Lost() <-chan struct{} { return l.lost }

// Err is nil while the handle holds its lease. Afterwards it returns why the
// handle ended. It reads the clock, so it notices a pause of the process at
// once.
func (l *Lease) Err() error {
	l.lockAndCheckTime()
	defer l.mu.Unlock()
	if l.end == nil {
		return nil
	}
	return l.end
}

// TrustLeft is how long the lease is trusted if no further renewal succeeds.
// The work must have stopped by then.
func (l *Lease) TrustLeft() time.Duration {
	now := l.lockAndCheckTime()
	defer l.mu.Unlock()
	return l.trustLeft(now)
}

// Lease returns the lease as it was last renewed. Its end is in the cluster's
// time: use TrustLeft instead.
func (l *Lease) Lease() registry.ProcessLease {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.lease
}

// Fence returns the fence, for writes that the handle has no method for. The
// cluster refuses it once another owner has got the lease.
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

// Close ends the handle and leaves the lease to expire. Until then other owners
// cannot claim it, and the same incarnation can claim it back. Close of the
// client does this to all its handles. Close waits for the handle's goroutine.
// It may be called again, and Release still works after it.
func (l *Lease) Close() {
	l.mu.Lock()
	if l.writesBarred = true; l.end == nil {
		l.finish(&leaseError{reason: ErrLeaseClosed, processID: l.lease.ProcessID}, true)
	}
	l.mu.Unlock()
	<-l.keeperDone
}

// releaseTimeout bounds a release whose context has ended.
const releaseTimeout = 5 * time.Second

// Release ends the handle and gives the lease back, so that the next owner need
// not wait: stop the work first. It waits for a renewal under way. If the lease
// is released already or has another owner, Release returns nil. After an error
// call it again, or leave the lease to expire.
//
// If the context has already ended, or is cancelled meanwhile, as in a shutdown,
// Release still tries for five seconds.
func (l *Lease) Release(ctx context.Context) error {
	return l.release(ctx, l.registry.CompleteProcessLease)
}

// ReleaseForRetry is Release, and says when claim-next hands out the process
// again and whether the attempt failed: see registry.Queue. Errors:
// InvalidArgument, TooLarge, and Unsupported if the registry has no queue.
func (l *Lease) ReleaseForRetry(ctx context.Context, retry registry.Retry) error {
	return l.releaseToQueue(ctx, func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
		return queue.ReleaseForRetry(ctx, completion, retry)
	})
}

// Park is Release, and claim-next does not hand out the process until an event or
// a time that it waits for has come: see registry.Queue. Errors: InvalidArgument,
// TooLarge, NotFound, and Unsupported if the registry has no queue. After one
// of them the lease is still there and is not renewed any more: give it back.
func (l *Lease) Park(ctx context.Context, parking registry.Parking) error {
	return l.releaseToQueue(ctx, func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
		return queue.Park(ctx, completion, parking)
	})
}

func (l *Lease) releaseToQueue(ctx context.Context, call func(context.Context, registry.Queue, registry.ProcessLeaseCompletion) error) error {
	queue, ok := l.registry.(registry.Queue)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "queue"}, "this registry hands out no work")
	}
	return l.release(ctx, func(ctx context.Context, completion registry.ProcessLeaseCompletion) error {
		return call(ctx, queue, completion)
	})
}

func (l *Lease) release(ctx context.Context, call func(context.Context, registry.ProcessLeaseCompletion) error) error {
	l.Close()
	l.releasing.Lock()
	defer l.releasing.Unlock()
	if l.released || l.superseded() {
		return nil
	}
	lease := l.Lease()
	completion := registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}
	err := ctx.Err()
	inTime := err == nil
	if inTime {
		err = call(ctx, completion)
	}
	if err != nil && (!inTime || ctx.Err() == context.Canceled) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		err = call(ctx, completion)
	}
	l.released = err == nil
	return err
}

// superseded tells that the cluster has granted the lease to another owner.
func (l *Lease) superseded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end.reason == ErrLeaseLost && l.end.failed.Code == registry.CodeFenced
}
