package client

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/simhook"
	"github.com/holdfast-registry/holdfast/registry"
)

// Lock waits until it holds the distributed lock with this name, or until ctx is done. The name is
// the ID of a process, which Lock registers if it is missing. Jobs are processes too, so
// give the names of locks a prefix, such as "locks/". Unlock with [Lease.Release].
//
// Each call is a new incarnation, whose owner ID is the host name. So Lock also excludes the other
// goroutines of this program, and is not reentrant. Waiters read the lease four to eight times a
// second, and get the lock in no particular order: a holder that locks again at once usually wins.
// While the cluster is unreachable, Lock logs a warning and keeps waiting.
//
// Call Release even after the lease is lost. No lease expires during an outage, so the lock would
// otherwise stay taken for up to a TTL afterwards. A [Client] repeats a failed release in the
// background.
//
// ttl and opts are as for [Client.Claim]. ctx is also the parent of [Lease.Context], so its deadline
// limits the work as well as the wait. A lease that is granted after ctx is done is released in
// the same way.
//
// Errors: one that matches ctx.Err(), [registry.ErrInvalidArgument], also if the name is the ID of an
// unfinished job, [registry.ErrTerminal] if the process has finished, and [registry.ErrNoLeader] if r
// is a [Client] that was closed. A new lock can also get the errors of a registration, as when the
// state is full. It stays registered after its release, so use a bounded set of names.
func Lock(ctx context.Context, r registry.Registry, name string, ttl time.Duration, opts ...LeaseOption) (*Lease, error) {
	options, err := newLeaseOptions(ttl, opts)
	if err = cmp.Or(rules.ValidateContext(ctx), rules.ValidatePresent("registry", r), err); err != nil {
		return nil, err
	}
	// One request ID cannot serve several claims, and a stale read could hide a release.
	ctx = registry.WithReadLevel(withoutRequestID(ctx), registry.Linearizable)
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	c, isClient := r.(*Client)
	if isClient {
		defer context.AfterFunc(c.ctx, stop)()
	}

	warn := func(err error) {
		warningLogger(r).Warn("failed to acquire lock; will retry", "lock", name, "error", err)
	}
	host, _ := simhook.Hostname()
	owner := LocalOwner(cmp.Or(host, "unknown"))
	mayTakeFrom := func(holder registry.LeaseOwnerIdentity) bool {
		return holder.SameIncarnation(owner) || options.reclaim && JudgeHolder(holder, owner) == registry.VerdictDead
	}
	var lease *Lease
	maybeGranted := false
	claim := func() (err error) {
		lease, err = Claim(ctx, r, name, owner, ttl, opts...)
		if errors.Is(err, registry.ErrNotFound) {
			// The lock was deleted meanwhile, or its registration was rejected and now gives the reason.
			if err := locks.Register(ctx, r, name); err != nil {
				return err
			}
			lease, err = Claim(ctx, r, name, owner, ttl, opts...)
		}
		if errors.As(err, new(*BusyError)) {
			return locks.ErrHeld
		}
		maybeGranted = maybeGranted || err == nil || !registry.IsDefinite(err) || errors.Is(err, ErrLeaseLost)
		return err
	}
	if err = locks.RejectJob(waiting, r, name, warn); err == nil {
		err = locks.Wait(waiting, r, name, mayTakeFrom, claim, warn)
	}
	switch {
	case err == nil && ctx.Err() == nil:
		lease.lockedBy = c
		return lease, nil
	case err == nil:
		lease.Close()
		err = ctx.Err()
	case waiting.Err() != nil && ctx.Err() == nil:
		return nil, errClientClosed
	}
	if maybeGranted {
		release := func(ctx context.Context) error { return releaseIfHeld(ctx, r, name, owner) }
		ctx, cancel := withGrace(ctx)
		defer cancel()
		if failed := release(ctx); isClient && retry.Transient(failed) {
			c.releaseLater(release)
		}
	}
	return nil, err
}

// releaseIfHeld releases a lease that has no handle.
func releaseIfHeld(ctx context.Context, r registry.Registry, name string, owner registry.LeaseOwnerIdentity) error {
	held, err := r.GetProcessLease(ctx, name)
	if err != nil || held == nil || !held.Owner.SameIncarnation(owner) {
		return err
	}
	return r.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: name, LeaseToken: held.LeaseToken})
}
