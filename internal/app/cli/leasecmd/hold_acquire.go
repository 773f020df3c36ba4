package leasecmd

import (
	"cmp"
	"context"
	"encoding/json"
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

// holdsVariable has the leases of all enclosing `lease hold` commands, as a JSON array of [locks.Hold].
const holdsVariable = "HOLDFAST_HOLDS"

// enclosingHolds ignores a malformed variable, which only serves to detect an endless wait.
func enclosingHolds() (holds []locks.Hold) {
	_ = json.Unmarshal([]byte(os.Getenv(holdsVariable)), &holds)
	return holds
}

// acquire outlasts an outage only once the cluster has responded, so that a wrong address is still an error.
func (g *group) acquire(ctx context.Context, s remote.Server, processID string, flags holdFlags, signals chan<- os.Signal) (lease *client.Lease, err error) {
	waiter := &locks.Waiter{Registry: s, Queue: s, Limit: flags.maxWait, LimitOption: "--max-wait", Holds: enclosingHolds(), Clock: client.Clock(s)}
	if !flags.wait {
		waiter.RetryTimeout = g.conn.Timeout
	}
	waiter.Request = registry.LockRequest{
		Name: processID, Owner: flags.owner, TTLMs: flags.ttlMs, WaitMs: min(flags.ttlMs/3, registry.MaxLockWaitMs),
		Register: flags.register, Kind: flags.kind, Temporary: flags.register && !flags.permanent, Slots: flags.slots, AllowJob: true,
	}
	waiting, responded := false, false
	waiter.Keep = func(granted registry.ProcessLease, sent time.Duration) (err error) {
		responded = true
		lease, err = client.Keep(ctx, s, granted, sent, flags.ttl, client.WithStopTime(flags.grace))
		return err
	}
	waiter.Held = func(held *locks.HeldError) {
		if waiting {
			return
		}
		waiting, responded = true, true
		signal.Stop(signals) // there is no command to forward them to, so SIGHUP, for example, ends the wait
		if held.Holder == nil {
			g.term.Notice("waiting for the lease, behind other waiters")
			return
		}
		g.term.Notice("waiting for the lease, which %q holds", held.Holder.Owner.OwnerID)
	}
	waiter.Failed = func(err error) bool {
		if responded {
			g.term.Notice("still waiting for the lease: %v", err)
		}
		return responded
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
