package workload

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// leaseUses is how often a process is used before it is replaced. See [registerUses].
const leaseUses = 12

// ttlMs draws a lease TTL: short enough to expire while in use, medium, or longer than any fault.
func (a *actor) ttlMs() uint64 {
	switch weighted(a.random, 4, 5, 1) {
	case 0:
		return 200 + a.random.Uint64N(800)
	case 1:
		return 1500 + a.random.Uint64N(2500)
	default:
		return 20_000
	}
}

// leaseTurn claims a lease, uses it, and then releases it, abandons it or lets it expire.
func (a *actor) leaseTurn(ctx context.Context) {
	at := a.place("lease")
	id := a.places.use(at, leaseUses)
	if !a.register(ctx, id, registry.FencingOptional) {
		return
	}
	ttlMs := a.ttlMs()
	lease, claim := a.claim(ctx, id, ttlMs)
	if lease == nil {
		if claim.Answer.Busy {
			a.tryLost(ctx, claim.Answer.Lease)
		}
		return
	}
	for range 1 + a.random.IntN(6) {
		if ctx.Err() != nil || !a.useLease(ctx, lease, ttlMs) {
			break
		}
		a.rest(ctx, 4*time.Millisecond, 60*time.Millisecond)
	}
	switch weighted(a.random, 6, 3, 1) {
	case 0:
		a.release(ctx, lease)
		if a.random.IntN(3) == 0 {
			a.tryStale(ctx, lease)
		}
	case 1:
		a.lost = lease
	case 2:
		// Wait until the lease has expired, then use it.
		if ttlMs < 5000 {
			a.rest(ctx, time.Duration(ttlMs)*time.Millisecond, time.Duration(ttlMs+300)*time.Millisecond)
			a.tryStale(ctx, lease)
		}
	}
}

// useLease makes one call with a lease. It returns false if the lease is lost.
func (a *actor) useLease(ctx context.Context, lease *registry.ProcessLease, ttlMs uint64) bool {
	var o *history.Op
	switch weighted(a.random, 4, 2, 2, 4) {
	case 0:
		o = a.client.Do(ctx, model.RenewProcessLease{Lease: *lease, TTLMs: ttlMs})
	case 1:
		o = a.client.Do(ctx, model.GetProcessLease{ProcessID: lease.ProcessID})
	case 2:
		o = a.client.Do(ctx, model.ClaimProcessLease{ProcessID: lease.ProcessID, Owner: lease.Owner, TTLMs: ttlMs})
		if o.Outcome == history.OK && !o.Answer.Busy {
			*lease = *o.Answer.Lease
		}
	case 3:
		o = a.append(ctx, lease)
	}
	return o.Outcome != history.Refused || !o.Judged()
}

// tryStale uses a lease that was released or has expired.
func (a *actor) tryStale(ctx context.Context, lease *registry.ProcessLease) {
	switch weighted(a.random, 2, 2, 1) {
	case 0:
		a.append(ctx, lease)
	case 1:
		a.client.Do(ctx, model.RenewProcessLease{Lease: *lease, TTLMs: 1000})
	case 2:
		a.release(ctx, lease)
	}
}

// tryLost uses an abandoned lease once another owner is known to hold a later one.
func (a *actor) tryLost(ctx context.Context, holder *registry.ProcessLease) {
	old := a.lost
	if old == nil || old.ProcessID != holder.ProcessID || holder.FencingToken <= old.FencingToken {
		return
	}
	a.lost = nil
	a.tryStale(ctx, old)
}
