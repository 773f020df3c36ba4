package worker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// Counter is the process that all workers lock. The counter's value is the sequence of its last
// event, whose type is Increment. An unfenced counter would lose updates under any lock, because a
// holder can be paused just before its write.
const Counter, Increment = "counter", "increment"

// useLocks is the worker of the locks workload.
func (w *worker) useLocks(ctx context.Context) {
	slog.SetDefault(slog.New(slog.DiscardHandler)) // Claim warns about every shared lease
	// Only the successors of this worker use the same process, so that a rival is rarely kept waiting.
	slot, _, _ := strings.Cut(w.Name, ".")
	process := "reused-" + slot
	owner := client.LocalOwner(w.Name)
	reuse := func(ctx context.Context) {
		// This registers the process for the plain claims, and waits for the lease of a killed predecessor.
		if lease, err := client.Lock(ctx, w.client, process, LeaseTTL, client.WithPermanent()); err == nil {
			w.observe(lease, history.Locked)
			_ = lease.Release(ctx)
		}
		w.shareLease(ctx, process, owner)
		w.repeatRelease(ctx, process, owner)
	}
	var all sync.WaitGroup
	// Several goroutines count, to keep the queue busy, and because Lock must also exclude those of one program.
	for _, turn := range []func(context.Context){w.increment, w.increment, w.increment, w.increment, reuse, w.holdMixed, w.holdMixed, w.lockDeleted} {
		all.Go(func() {
			for ctx.Err() == nil {
				turn(ctx)
				w.rest(ctx, 200*time.Millisecond)
			}
		})
	}
	all.Wait()
}

// pollForLock contends for the counter through a wrapper of the client, which makes client.Lock
// poll instead of joining the queue.
func (w *worker) pollForLock(ctx context.Context) {
	wrapper := struct{ registry.Registry }{w.client}
	for ctx.Err() == nil {
		if lease, err := client.Lock(ctx, wrapper, Counter, LeaseTTL); err == nil {
			w.incrementUnder(ctx, lease, history.Polled)
		}
		w.rest(ctx, 400*time.Millisecond)
	}
}

// increment waits in the counter's queue, and takes its turn.
func (w *worker) increment(ctx context.Context) {
	if lease, err := w.lockInOrder(ctx, Counter, 0); err == nil {
		w.incrementUnder(ctx, lease, history.Locked)
	}
}

// incrementUnder reads the counter, writes it, and releases the lock.
func (w *worker) incrementUnder(ctx context.Context, lease *client.Lease, use history.Use) {
	defer lease.Release(ctx)
	seen := w.observe(lease, use)
	defer w.look(lease, seen)
	last, err := w.client.RecentEvents(ctx, Counter, 1, registry.PageRequest{})
	if err != nil {
		return
	}
	if len(last.Items) > 0 {
		seen.Read = last.Items[0].Sequence
	}
	w.rest(ctx, 30*time.Millisecond)
	if result, err := lease.AppendEvent(ctx, registry.ProcessEventAppendRequest{EventType: Increment, Payload: registry.JSON("{}")}); err == nil {
		seen.Wrote = result.Event.Sequence
	}
}

// holdMixed holds the mixed name for a moment, as a lock or with any number of slots. These are temporary,
// so some temporary locks are in use for longer than a free one lasts.
func (w *worker) holdMixed(ctx context.Context) {
	slots := history.MixedSlots[w.draw(len(history.MixedSlots))]
	lease, err := w.lockInOrder(ctx, history.MixedName, slots)
	if err != nil {
		return
	}
	defer lease.Release(ctx)
	seen := w.newHold(lease, history.Mixed)
	seen.Slots = slots
	w.look(lease, seen)
	w.rest(ctx, 150*time.Millisecond)
	w.look(lease, seen)
}

// temporaryLocks is the number of names for lockDeleted.
const temporaryLocks = 4

// lockDeleted lets two goroutines race to create a temporary lock. It leaves a lock alone if that exists,
// so that the cluster deletes it.
func (w *worker) lockDeleted(ctx context.Context) {
	name, missingNs := fmt.Sprint("temporary-", 1+w.draw(temporaryLocks)), w.nowNs()
	if _, err := w.client.GetProcess(ctx, name); !errors.Is(err, registry.ErrNotFound) {
		return
	}
	var both sync.WaitGroup
	for range 2 {
		both.Go(func() {
			lease, err := client.Lock(ctx, w.client, name, LeaseTTL)
			if err != nil {
				return
			}
			defer lease.Release(ctx)
			seen := w.observe(lease, history.Locked)
			seen.MissingNs = missingNs
			w.rest(ctx, 30*time.Millisecond)
			w.look(lease, seen)
		})
	}
	both.Wait()
}

// shareLease claims twice, and releases the lease through one of the handles.
func (w *worker) shareLease(ctx context.Context, process string, owner registry.LeaseOwnerIdentity) {
	var leases [2]*client.Lease
	for i := range leases {
		lease, err := w.client.Claim(ctx, process, owner, LeaseTTL)
		if err != nil {
			return
		}
		defer lease.Release(ctx)
		leases[i] = lease
	}
	i := w.draw(2)
	released, kept := leases[i], leases[1-i]
	if *released.Fence() != *kept.Fence() {
		return // the lease expired between the claims
	}
	_ = released.Release(ctx)
	w.challenge(ctx, kept, history.Shared)
}

// repeatRelease claims again after a failed release, which then arrives late or is repeated.
func (w *worker) repeatRelease(ctx context.Context, process string, owner registry.LeaseOwnerIdentity) {
	link := &lossyLink{Registry: w.client}
	old, err := client.Claim(ctx, link, process, owner, LeaseTTL)
	if err != nil {
		return
	}
	failedAt := time.Now()
	if err := old.Release(ctx); err == nil {
		return // the lease was lost, or the worker is stopping
	}
	lease, err := client.Claim(ctx, link, process, owner, LeaseTTL)
	if err != nil {
		return
	}
	defer lease.Release(ctx)
	// The client remembers a failed release for only one TTL.
	if w.draw(2) == 0 && time.Since(failedAt) < LeaseTTL {
		_ = w.client.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: process, LeaseToken: old.Fence().LeaseToken})
	} else {
		_ = old.Release(ctx)
	}
	w.challenge(ctx, lease, history.AfterFailedRelease)
}

// challenge lets a rival claim the lease, and then asks the handle whether it still trusts it.
// Another worker would often come too late, because the next renewal ends the handle anyway.
func (w *worker) challenge(ctx context.Context, lease *client.Lease, use history.Use) {
	seen := w.observe(lease, use)
	if rival, err := w.client.Claim(ctx, seen.Process, client.LocalOwner("rival"), LeaseTTL); err == nil {
		defer rival.Release(ctx)
		w.observe(rival, history.Rival)
	}
	w.look(lease, seen)
}

// observe starts to report a handle.
func (w *worker) observe(lease *client.Lease, use history.Use) *history.Hold {
	seen := w.newHold(lease, use)
	w.look(lease, seen)
	return seen
}

func (w *worker) newHold(lease *client.Lease, use history.Use) *history.Hold {
	return &history.Hold{Process: lease.Lease().ProcessID, Worker: w.Name, Token: lease.Fence().FencingToken, Use: use, Slot: lease.Slot(), BeganNs: w.nowNs()}
}

// look reports whether a handle is trusted. Like [worker.hold], it reads the clock first.
func (w *worker) look(lease *client.Lease, seen *history.Hold) {
	seen.LookedNs = w.nowNs()
	if lease.Err() == nil {
		seen.HeldNs = seen.LookedNs
	}
	w.send(Message{Hold: seen})
}

// lossyLink drops the first release. Only one goroutine releases through it.
type lossyLink struct {
	registry.Registry
	dropped bool
}

func (l *lossyLink) CompleteProcessLease(ctx context.Context, completion registry.ProcessLeaseCompletion) error {
	if l.dropped {
		return l.Registry.CompleteProcessLease(ctx, completion)
	}
	l.dropped = true
	return registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the release got no response")
}
