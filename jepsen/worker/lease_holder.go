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

// Handlers return long before their first lease renewal. To cover renewals, each worker also runs
// holders, which contend with other workers for a few processes and keep each lease until it
// expires.
const (
	heldProcesses = 4
	// holdTTL is short enough for a lease to be renewed and lost before its worker is stopped.
	holdTTL = 600 * time.Millisecond
	// lookEvery is how often a holder asks its handle whether the lease is still trusted.
	lookEvery = 10 * time.Millisecond
)

// compete repeatedly claims and holds a process's lease until ctx is canceled.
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
			_, _ = w.client.RegisterProcess(ctx, registration) // retried after the next claim if it fails
		}
		w.rest(ctx, 150*time.Millisecond)
	}
}

// hold reports how long the handle trusts a lease. It never releases the lease, because only an
// expiry shows whether the trust ends in time.
func (w *worker) hold(ctx context.Context, lease *client.Lease, link *badLink) {
	defer lease.Close()
	seen := history.Hold{Process: lease.Lease().ProcessID, Worker: w.Name, Token: lease.Fence().FencingToken, BeganNs: w.nowNs()}
	for trusted := true; trusted && ctx.Err() == nil; time.Sleep(lookEvery) {
		// Read the clock first: if the lease is still trusted afterward, it was trusted then too.
		renewals := link.answered.Load()
		seen.LookedNs = w.nowNs()
		if trusted = lease.Err() == nil; trusted {
			seen.HeldNs, seen.Renewals = seen.LookedNs, renewals
		}
		w.send(Message{Hold: &seen})
	}
}

// badLink delays the responses to a claim and a few renewals, and then fails all renewals. The
// proxy cannot do this, because it cannot tell calls apart.
type badLink struct {
	registry.Registry
	worker *worker
	// renewals is how many renewals may succeed, and answered how many have.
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
