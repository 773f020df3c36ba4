package client

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// releaseTimeout bounds a release whose context is done.
const releaseTimeout = 5 * time.Second

// Release closes the handle and releases the lease, so that the next owner need not wait for it to
// expire. Stop the work first. Release waits for a renewal in flight, and returns nil if the lease
// is already released or has another owner. After an error, call it again or let the lease expire.
//
// If ctx is already done or is canceled during the call, as in a shutdown, Release still tries for
// five seconds.
func (l *Lease) Release(ctx context.Context) error {
	return l.release(ctx, l.registry.CompleteProcessLease)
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

// superseded reports whether the cluster has granted the lease to another owner.
func (l *Lease) superseded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.end.reason == ErrLeaseLost && l.end.failed.Code == registry.CodeFenced
}

// releaseUnused tries to release a lease for which the caller gets no handle. A lease that the claim
// only extended may be in use under another handle, and is left alone.
func (l *Lease) releaseUnused(ctx context.Context) {
	if l.lease.ExpiresAtMs != l.lease.ClaimedAtMs+l.ttlMs() {
		return
	}
	ctx, cancel := withGrace(registry.WithOptions(ctx, registry.CallOptions{}))
	defer cancel()
	// If this fails, the lease expires.
	_ = l.registry.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: l.lease.ProcessID, LeaseToken: l.lease.LeaseToken})
}
