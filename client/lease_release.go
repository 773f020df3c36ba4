package client

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// releaseTimeout bounds a release whose context is done.
const releaseTimeout = 5 * time.Second

// Release closes the handle and releases the lease, so that the next owner need not wait for it to
// expire. Stop the work first. Release waits for a renewal in flight, and returns nil if the lease
// is already released or has another owner. After an error, call it again or let the lease expire.
//
// If this program has other handles of the lease, Release ends them first: see [Lease.Lost].
//
// If ctx is already done or is canceled during the call, as in a shutdown, Release still tries for
// five seconds.
//
// If the handle is from [Lock] on a [Client], and the cluster is unreachable or overloaded, Release
// returns the error, and the client keeps trying in the background until the cluster responds or the
// client is closed. It does so even if the lease was lost.
func (l *Lease) Release(ctx context.Context) error {
	if l.lockedBy != nil {
		return l.releaseLocked(ctx, l.lockedBy)
	}
	return l.release(ctx, completeLease)
}

// releaseCall frees a lease. It takes the registry because a claim repeats it through its own
// client: the handle's client may be closed by then.
type releaseCall func(context.Context, registry.Registry, registry.ProcessLeaseCompletion) error

func completeLease(ctx context.Context, r registry.Registry, completion registry.ProcessLeaseCompletion) error {
	return r.CompleteProcessLease(ctx, completion)
}

// ReleaseForRetry is like [Lease.Release], and also records whether the attempt failed and when the
// process may be dispatched again: see [registry.Queue].
//
// Errors: [registry.ErrInvalidArgument], [registry.ErrTooLarge], and [registry.ErrUnsupported] if
// the registry has no queue.
func (l *Lease) ReleaseForRetry(ctx context.Context, retry registry.Retry) error {
	return l.releaseToQueue(ctx, func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
		return queue.ReleaseForRetry(ctx, completion, retry)
	})
}

// Park is like [Lease.Release], and also suspends the process: it is not dispatched again until the
// event or time that it waits for arrives. See [registry.Queue].
//
// Errors: [registry.ErrInvalidArgument], [registry.ErrTooLarge], [registry.ErrNotFound], and
// [registry.ErrUnsupported] if the registry has no queue. After any of these the lease is still
// held but no longer renewed, so release it.
func (l *Lease) Park(ctx context.Context, parking registry.Parking) error {
	return l.releaseToQueue(ctx, func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
		return queue.Park(ctx, completion, parking)
	})
}

func (l *Lease) releaseToQueue(ctx context.Context, call func(context.Context, registry.Queue, registry.ProcessLeaseCompletion) error) error {
	queue, ok := l.registry.(registry.Queue)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "queue"}, "this registry has no job queue")
	}
	return l.release(ctx, func(ctx context.Context, r registry.Registry, completion registry.ProcessLeaseCompletion) error {
		if given, ok := r.(registry.Queue); ok {
			return call(ctx, given, completion)
		}
		return call(ctx, queue, completion)
	})
}

func (l *Lease) release(ctx context.Context, call releaseCall) error {
	l.Close()
	if l.superseded() {
		return nil
	}
	err := ctx.Err()
	inTime := err == nil
	if inTime {
		err = l.tryRelease(ctx, call)
	}
	if err != nil && (!inTime || ctx.Err() == context.Canceled) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		err = l.tryRelease(ctx, call)
	}
	return err
}

func (l *Lease) tryRelease(ctx context.Context, call releaseCall) error {
	// The end of this handle has probably caused its release, which must not overtake a parking.
	if first := l.endedBy.Load(); first != nil {
		if err := first.settleRelease(ctx, l.registry); err != nil {
			return err
		}
	}
	return l.unlessReleased(ctx, func() error {
		// The first try ended all other handles, so these belong to later claims.
		if l.forgotten && len(handles.otherHolders(l)) > 0 {
			return nil
		}
		l.endOtherHandles()
		return l.sendRelease(ctx, l.registry, call)
	})
}

// settleRelease waits for a release in flight, and repeats an unsettled one through r.
func (l *Lease) settleRelease(ctx context.Context, r registry.Registry) error {
	return l.unlessReleased(ctx, func() error {
		if l.unsettled == nil {
			return nil
		}
		if err := l.sendRelease(withoutRequestID(ctx), r, *l.unsettled); err != nil {
			return fmt.Errorf("repeat the earlier release of process `%s`: %w", l.key.processID, err)
		}
		return nil
	})
}

// unlessReleased calls f with releaseLock. It then unlists the handle, unless a release may still
// take effect.
func (l *Lease) unlessReleased(ctx context.Context, f func() error) error {
	select {
	case l.releaseLock <- struct{}{}:
		defer func() { <-l.releaseLock }()
	case <-ctx.Done():
		return withCause(ctx, registry.Errorf(registry.CodeNoLeader, registry.Fields{},
			"stopped waiting for the release of process `%s`: %v", l.key.processID, ctx.Err()), false)
	}
	if l.released {
		return nil
	}
	err := f()
	if l.released || l.unsettled == nil {
		handles.remove(l, releasing)
	}
	return err
}

// endOtherHandles needs releaseLock.
func (l *Lease) endOtherHandles() {
	handles.beginRelease(l)
	for _, other := range handles.otherHolders(l) {
		other.endedBy.Store(l)
		other.mu.Lock()
		other.finish(other.endedByOther(), true)
		other.mu.Unlock()
	}
}

// sendRelease needs releaseLock.
func (l *Lease) sendRelease(ctx context.Context, r registry.Registry, call releaseCall) error {
	err := call(ctx, r, registry.ProcessLeaseCompletion{ProcessID: l.lease.ProcessID, LeaseToken: l.lease.LeaseToken})
	l.released = err == nil
	// A call that was never sent counts too, because the caller may repeat it after a new claim.
	if err != nil && (!registry.IsDefinite(err) || retry.Transient(err) && !retry.StateFull(err)) {
		l.remember(call)
	}
	return err
}

// remember retains a release for one TTL. It needs releaseLock.
func (l *Lease) remember(call releaseCall) {
	if l.unsettled != nil {
		call = *l.unsettled // a deferred Release must not replace a parking
	}
	l.unsettled = &call
	time.AfterFunc(l.ttl, func() {
		_ = l.unlessReleased(context.Background(), func() error {
			if l.unsettled == &call {
				l.unsettled, l.forgotten = nil, true
			}
			return nil
		})
	})
}

// mayBeLiveIn reports whether the lease came from r, and its TTL has not elapsed.
func (l *Lease) mayBeLiveIn(r registry.Registry) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return reflect.ValueOf(r).Comparable() && r == l.registry && l.clock() < l.sent+l.ttl
}

// superseded reports whether the cluster has granted the lease to another owner.
func (l *Lease) superseded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end.reason == ErrLeaseLost && l.end.failed.Code == registry.CodeFenced
}

// releaseUnused tries to release a lease for which the caller gets no handle. A lease that the claim
// only extended may be in use under another handle, and is left alone.
func (l *Lease) releaseUnused(ctx context.Context) {
	if l.lease.ExpiresAtMs != l.lease.ClaimedAtMs+l.ttlMs() || len(handles.otherHolders(l)) > 0 {
		return
	}
	ctx, cancel := withGrace(registry.WithOptions(ctx, registry.CallOptions{}))
	defer cancel()
	_ = l.tryRelease(ctx, completeLease) // if this fails, the lease expires
}
