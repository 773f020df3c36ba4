package client

import (
	"context"
	"reflect"
	"time"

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
func (l *Lease) Release(ctx context.Context) error {
	return l.release(ctx, "released", completeLease)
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
	return l.releaseToQueue(ctx, "released", func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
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
	return l.releaseToQueue(ctx, "parked", func(ctx context.Context, queue registry.Queue, completion registry.ProcessLeaseCompletion) error {
		return queue.Park(ctx, completion, parking)
	})
}

func (l *Lease) releaseToQueue(ctx context.Context, action string, call func(context.Context, registry.Queue, registry.ProcessLeaseCompletion) error) error {
	queue, ok := l.registry.(registry.Queue)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{Field: "queue"}, "this registry has no job queue")
	}
	return l.release(ctx, action, func(ctx context.Context, r registry.Registry, completion registry.ProcessLeaseCompletion) error {
		if given, ok := r.(registry.Queue); ok {
			return call(ctx, given, completion)
		}
		return call(ctx, queue, completion)
	})
}

func (l *Lease) release(ctx context.Context, action string, call releaseCall) error {
	l.Close()
	l.releaseLock <- struct{}{}
	defer l.unlockRelease()
	if l.released {
		return nil
	}
	l.endOtherHandles(action)
	if l.superseded() {
		return nil
	}
	send := func(ctx context.Context) error {
		// Ending this handle has probably caused its release, which must not overtake a parking.
		if first := l.endedBy.Load(); first != nil {
			if err := first.settleRelease(ctx, l.registry); err != nil {
				return err
			}
		}
		return l.sendRelease(ctx, l.registry, call)
	}
	err := ctx.Err()
	inTime := err == nil
	if inTime {
		err = send(ctx)
	}
	if err != nil && (!inTime || ctx.Err() == context.Canceled) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
		defer cancel()
		err = send(ctx)
	}
	return err
}

// endOtherHandles needs releaseLock.
func (l *Lease) endOtherHandles(action string) {
	handles.beginRelease(l)
	for _, other := range handles.otherHolders(l) {
		other.endedBy.Store(l)
		other.mu.Lock()
		other.finish(other.endedByOther(action), true)
		other.mu.Unlock()
	}
}

// sendRelease makes the call, and remembers it for one TTL if its outcome is unknown. No handle
// renews the lease meanwhile. It needs releaseLock.
func (l *Lease) sendRelease(ctx context.Context, r registry.Registry, call releaseCall) error {
	err := call(ctx, r, registry.ProcessLeaseCompletion{ProcessID: l.lease.ProcessID, LeaseToken: l.lease.LeaseToken})
	l.released = err == nil
	if err == nil || registry.IsDefinite(err) {
		return err
	}
	l.unsettled = &call
	time.AfterFunc(l.ttl, func() {
		l.releaseLock <- struct{}{}
		defer l.unlockRelease()
		if l.unsettled == &call {
			l.unsettled = nil
		}
	})
	return err
}

// unlockRelease also unlists the handle, unless a release may still take effect.
func (l *Lease) unlockRelease() {
	if l.released || l.unsettled == nil {
		handles.remove(l, releasing)
	}
	<-l.releaseLock
}

// settleRelease waits for a release in flight, and repeats one with an unknown outcome through r.
func (l *Lease) settleRelease(ctx context.Context, r registry.Registry) error {
	select {
	case l.releaseLock <- struct{}{}:
	case <-ctx.Done():
		return withCause(ctx, registry.Errorf(registry.CodeNoLeader, registry.Fields{ProcessID: l.key.processID},
			"an earlier release of process `%s` is still in flight: %v", l.key.processID, ctx.Err()), false)
	}
	defer l.unlockRelease()
	if l.released || l.unsettled == nil {
		return nil
	}
	return l.sendRelease(withoutRequestID(ctx), r, *l.unsettled)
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
	l.releaseLock <- struct{}{}
	defer l.unlockRelease()
	l.endOtherHandles("released")
	_ = l.sendRelease(ctx, l.registry, completeLease) // if this fails, the lease expires
}
