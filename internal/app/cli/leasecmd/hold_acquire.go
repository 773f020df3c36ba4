package leasecmd

import (
	"cmp"
	"context"
	"errors"
	"os"
	"os/signal"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/supervisor"
	"github.com/holdfast-registry/holdfast/internal/core/locks"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file gets the lease for `lease hold`. The owner carries no liveness information: if this process
// dies the command may still be running, so no other owner may reclaim the lease before it expires.

func (g *group) acquire(ctx context.Context, s remote.Server, processID string, flags holdFlags, signals chan<- os.Signal) (*client.Lease, error) {
	if flags.temporary || flags.slots > 0 {
		return g.await(ctx, s, processID, flags, signals)
	}
	claim := func() (*client.Lease, error) {
		if flags.wait {
			return g.await(ctx, s, processID, flags, signals)
		}
		return client.Claim(ctx, s, processID, flags.owner, flags.ttl, client.WithStopTime(flags.grace))
	}
	lease, err := claim()
	if flags.register && errors.Is(err, registry.ErrNotFound) {
		if err := locks.Register(ctx, s, processID, flags.kind); err != nil {
			return nil, err
		}
		return claim()
	}
	return lease, err
}

// await outlasts an outage only once it has found the lock taken, so that a wrong address is still an error.
func (g *group) await(ctx context.Context, s remote.Server, processID string, flags holdFlags, signals chan<- os.Signal) (lease *client.Lease, err error) {
	waiter := &locks.Waiter{Registry: s, Queue: s, Limit: flags.maxWait, Clock: client.Clock(s)}
	waiter.Request = registry.LockRequest{
		Name: processID, Owner: flags.owner, TTLMs: flags.ttlMs, WaitMs: min(flags.ttlMs/3, registry.MaxLockWaitMs),
		Register: flags.register, Kind: flags.kind, Temporary: flags.temporary, Slots: flags.slots, AllowJob: true,
	}
	waiter.Keep = func(granted registry.ProcessLease, sent time.Duration) (err error) {
		lease, err = client.Keep(ctx, s, granted, sent, flags.ttl, client.WithStopTime(flags.grace))
		return err
	}
	waiting := false
	waiter.Held = func(held *locks.HeldError) {
		if waiting {
			return
		}
		waiting = true
		signal.Stop(signals) // there is no command to forward them to, so SIGHUP, for example, ends the wait
		if held.Holder == nil {
			g.term.Notice("waiting for the lease, behind other waiters")
			return
		}
		g.term.Notice("waiting for the lease, which %q holds", held.Holder.Owner.OwnerID)
	}
	waiter.Failed = func(err error) bool {
		if waiting {
			g.term.Notice("still waiting for the lease: %v", err)
		}
		return waiting
	}
	err = waiter.Wait(ctx)
	supervisor.NotifySignals(signals)
	if err != nil && waiter.MaybeGranted && !flags.ownIncarnation { // which another command may be using
		cleanup, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_ = waiter.Abandon(cleanup) // if this fails, the lease expires
	}
	if held, ok := errors.AsType[*locks.HeldError](err); ok {
		return nil, &client.BusyError{Holder: *cmp.Or(held.Holder, &registry.ProcessLease{ProcessID: processID})}
	}
	return lease, err
}
