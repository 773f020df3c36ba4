package worker

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// Handlers return long before their first renewal. So each worker also has holders, which
// compete with the holders of other workers for a few processes, and keep each lease for long.
const (
	heldProcesses = 4
	// holdTTL lets a lease be renewed and lost within the short life of a worker.
	holdTTL = 600 * time.Millisecond
	// lookEvery is how often a holder asks its handle whether the lease is still trusted.
	lookEvery = 10 * time.Millisecond
)

// compete holds the lease of a process as often as it gets it, until the context ends.
func (w *worker) compete(ctx context.Context, process string) {
	registration := registry.ProcessRegistration{
		ID: process, Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "held"},
		Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON("{}")},
	}
	for n := 0; ctx.Err() == nil; n++ {
		link := &badLink{Registry: w.client, worker: w, renewals: int64(w.draw(3))}
		owner := registry.LeaseOwnerIdentity{OwnerID: w.Name, IncarnationID: fmt.Sprint(n)}
		lease, err := client.Claim(ctx, link, process, owner, holdTTL)
		switch {
		case err == nil:
			w.hold(ctx, lease, link)
			w.rest(ctx, holdTTL/2) // so that another worker gets the lease
		case errors.Is(err, registry.ErrNotFound):
			_, _ = w.client.RegisterProcess(ctx, registration) // after an error the next claim leads here again
		}
		w.rest(ctx, 150*time.Millisecond)
	}
}

// hold tells for how long the handle trusts a lease. It never releases the lease: only a
// lease that runs out shows whether trust ends in time.
func (w *worker) hold(ctx context.Context, lease *client.Lease, link *badLink) {
	defer lease.Close()
	seen := history.Hold{Process: lease.Lease().ProcessID, Worker: w.Name, Token: lease.Fence().FencingToken, BeganNs: w.nowNs()}
	for trusted := true; trusted && ctx.Err() == nil; time.Sleep(lookEvery) {
		// The clock is read first: the lease was trusted then, too.
		renewals := link.answered.Load()
		seen.LookedNs = w.nowNs()
		if trusted = lease.Err() == nil; trusted {
			seen.HeldNs, seen.Renewals = seen.LookedNs, renewals
		}
		w.send(Message{Hold: &seen})
	}
}

// badLink brings the answers to a claim and to a few renewals late, and then lets no renewal
// through. The proxy cannot do so: it does not tell one call from another.
type badLink struct {
	registry.Registry
	worker *worker
	// renewals is how many renewals get through, answered how many did.
	renewals int64
	answered atomic.Int64
}

func (l *badLink) ClaimProcessLease(ctx context.Context, process string, owner registry.LeaseOwnerIdentity, ttlMs uint64) (registry.ProcessLeaseClaimOutcome, error) {
	outcome, err := l.Registry.ClaimProcessLease(ctx, process, owner, ttlMs)
	if outcome.Acquired != nil {
		l.worker.rest(ctx, holdTTL/2)
	}
	return outcome, err
}

func (l *badLink) RenewProcessLease(ctx context.Context, lease registry.ProcessLease, ttlMs uint64) (registry.ProcessLease, error) {
	if l.answered.Load() >= l.renewals {
		return registry.ProcessLease{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the holder is cut off")
	}
	renewed, err := l.Registry.RenewProcessLease(ctx, lease, ttlMs)
	if err == nil {
		l.worker.rest(ctx, holdTTL/2)
		l.answered.Add(1)
	}
	return renewed, err
}
