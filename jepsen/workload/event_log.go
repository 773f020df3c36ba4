package workload

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// waking returns the registration of a process whose events wake a session scope, which may
// acknowledge each of them.
func waking(id string, at place) registry.ProcessRegistration {
	r := registration(id, "", registry.FencingRequired)
	r.EventTypes[0].Semantics.Wake = &registry.WakeSpec{
		Input:     registry.Selector{Kind: registry.SelectPointer, Text: "/by"},
		DedupeKey: registry.DedupeKey{Kind: registry.DedupeEventIdentity},
	}
	r.WakeTarget = &registry.SessionScope{SessionID: fmt.Sprint("waked-", at.number)}
	return r
}

// logTurn acts as one owner: it claims a process, starts it, appends under the fence, and sometimes
// completes it.
func (a *actor) logTurn(ctx context.Context) {
	at := a.place("log")
	id := a.places.use(at, 1<<30)
	if !a.known(ctx, waking(id, at)) {
		return
	}
	lease, claim := a.claim(ctx, id, 2000)
	switch {
	case claim.Answer.Code == registry.CodeTerminal:
		a.places.leave(at, id)
		return
	case lease == nil:
		if claim.Answer.Busy {
			a.tryLost(ctx, claim.Answer.Lease)
		}
		return
	}
	started := registry.ProcessStarted{Owner: lease.Owner, StartedAtMs: uint64(a.next())}
	a.client.Do(ctx, model.RecordFirstStarted{ProcessID: id, Started: started, Fence: lease.Fence()})
	for range 3 + a.random.IntN(15) {
		o := a.append(ctx, lease)
		if ctx.Err() != nil || o.Answer.Code == registry.CodeFenced {
			return
		}
		a.rest(ctx, 2*time.Millisecond, 20*time.Millisecond)
	}
	if a.random.IntN(4) == 0 {
		a.client.Do(ctx, model.EventsAfter{ProcessID: id, After: a.random.Uint64N(40)})
	}
	a.endLogTurn(ctx, at, lease)
}

func (a *actor) endLogTurn(ctx context.Context, at place, lease *registry.ProcessLease) {
	switch weighted(a.random, 10, 4, 2) {
	case 0:
		a.release(ctx, lease)
		switch weighted(a.random, 4, 2, 1) {
		case 1:
			a.append(ctx, lease)
		case 2:
			a.complete(ctx, lease, `"too late"`)
		}
	case 1:
		a.lost = lease
	case 2:
		o := a.complete(ctx, lease, `"done"`)
		if o.Outcome == history.OK {
			a.places.leave(at, lease.ProcessID)
		}
	}
}
