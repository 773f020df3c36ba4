package workload

import (
	"context"
	"math"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// lifeUses is how often a process is used before it is replaced. It allows for several generations.
const lifeUses = 60

// otherType is the only event type of a generation that rejects the actors' appends.
const otherType = "note"

// lifeTurn works on a process that other clients keep completing, pruning and re-registering, so
// the actor does not know which generation it hits.
func (a *actor) lifeTurn(ctx context.Context) {
	at := a.place("life")
	id := a.places.use(at, lifeUses)
	switch weighted(a.random, 10, 8, 2, 3, 4) {
	case 0:
		a.liveOn(ctx, id)
	case 1:
		a.change(ctx, a.entry(id, nil), model.EventsAfter{ProcessID: id})
	case 2:
		a.until(ctx, model.CompleteProcess{ProcessID: id, Output: success(`"done"`)})
	case 3:
		a.prune(ctx, id)
	case 4:
		a.lifeRead(ctx, id)
	}
}

// life returns a registration. Only two generations in three declare the event type that actors
// append, so an append that was decided for one generation, or for none, must be decided again if
// it reaches another.
func (a *actor) life(id string) registry.ProcessRegistration {
	r := registration(id, "", registry.FencingOptional)
	if a.random.IntN(3) == 0 {
		r.EventTypes[0].Name = otherType
	}
	return r
}

// liveOn registers a process unless it exists, leases it and writes under the lease. It may abandon
// the lease and use it again after its generation has been pruned.
func (a *actor) liveOn(ctx context.Context, id string) {
	o := a.until(ctx, model.RegisterProcess{Registration: a.life(id)})
	if o.Outcome != history.OK && o.Answer.Code != registry.CodeAlreadyExists {
		return
	}
	lease, _ := a.claim(ctx, id, a.ttlMs())
	if lease == nil {
		return
	}
	started := registry.ProcessStarted{Owner: lease.Owner, StartedAtMs: uint64(a.next())}
	a.until(ctx, model.RecordFirstStarted{ProcessID: id, Started: started, Fence: lease.Fence()})
	for range 1 + a.random.IntN(4) {
		a.append(ctx, lease)
		a.rest(ctx, time.Millisecond, 20*time.Millisecond)
	}
	label := a.client.name
	a.change(ctx, model.GrantHandle{Scope: a.grantScope(), ProcessID: id, Descriptor: registry.ProcessHandleDescriptor{Label: &label}},
		model.HandleGrantsForProcess{ProcessID: id})
	if a.random.IntN(2) == 0 {
		a.release(ctx, lease)
		return
	}
	a.rest(ctx, time.Millisecond, 300*time.Millisecond)
	a.tryStale(ctx, lease)
}

// prunedAgeMs is how long a process must have been finished to be pruned, in workloads that prune
// only early in the run. It exceeds the retry timeout of writes.
const prunedAgeMs = 5000

// prune removes all finished processes or, if pruning is limited to the start of the run, those
// older than prunedAgeMs. After an unknown outcome, it lists the processes to resolve it.
func (a *actor) prune(ctx context.Context, id string) {
	cutoffMs := uint64(math.MaxInt64)
	if until := a.places.prunesUntil; !until.IsZero() {
		if a.client.clockMs < prunedAgeMs || time.Now().After(until) {
			return
		}
		cutoffMs = a.client.clockMs - prunedAgeMs
	}
	a.change(ctx, model.PruneTerminalProcesses{CutoffMs: cutoffMs}, model.ListProcesses{Filter: registry.ProcessListFilter{Status: registry.StatusAny}})
	a.client.Do(ctx, model.GetProcess{ProcessID: id})
}

func (a *actor) lifeRead(ctx context.Context, id string) {
	switch a.random.IntN(4) {
	case 0:
		a.client.Do(ctx, model.GetProcess{ProcessID: id})
	case 1:
		a.client.Do(ctx, model.EventsAfter{ProcessID: id})
	case 2:
		a.client.Do(ctx, model.GetProcessLease{ProcessID: id})
	case 3:
		a.client.Do(ctx, model.HandleGrantsForProcess{ProcessID: id})
	}
}

// longUses is how often an append-only process is used before it is replaced. It allows for more
// events than a stream delivers at once.
const longUses = 120

// streamTurn generates the writes that watchers follow: processes with several generations, and
// long-lived ones with bursts of events.
func (a *actor) streamTurn(ctx context.Context) {
	if a.random.IntN(6) > 0 {
		a.lifeTurn(ctx)
		return
	}
	id := a.places.use(place{"long", 0}, longUses)
	if !a.register(ctx, id, registry.FencingOptional) {
		return
	}
	for range 1 + a.random.IntN(10) {
		a.change(ctx, a.entry(id, nil), model.EventsAfter{ProcessID: id})
	}
}
