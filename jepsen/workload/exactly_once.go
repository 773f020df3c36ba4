package workload

import (
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// How often the once workload uses a process before replacing it, and how many scopes a handle
// cycles through.
const (
	onceUses   = 60
	onceScopes = 4
)

// handle is a handle grant that only one client moves, so its scope follows from that client's
// transfers.
type handle struct {
	process string
	scope   int
}

func (a *actor) onceScope(number int) registry.SessionScope {
	return registry.SessionScope{SessionID: fmt.Sprintf("%s-%d", a.client.name, number%onceScopes)}
}

// onceTurn makes writes that are not idempotent: appends without a replay key to a shared log,
// transfers of the client's own handle, and claims.
func (a *actor) onceTurn(ctx context.Context) {
	switch weighted(a.random, 6, 6, 2) {
	case 0:
		id := a.places.use(a.place("once"), onceUses)
		if a.register(ctx, id, registry.FencingOptional) {
			a.change(ctx, a.entry(id, nil), model.EventsAfter{ProcessID: id})
		}
	case 1:
		a.moveHandle(ctx)
	case 2:
		a.claimOnce(ctx)
	}
}

// entry returns an append of a unique event, without a replay key.
func (a *actor) entry(id string, fence *registry.Fence) model.AppendEvent {
	return model.AppendEvent{ProcessID: id, Fence: fence, Request: registry.ProcessEventAppendRequest{
		EventType: eventType, Payload: registry.JSON(fmt.Sprintf(`{"by":%q,"count":%d}`, a.client.name, a.next())),
	}}
}

// moveHandle transfers the client's handle to the next scope. If that does not succeed, the client
// reads where the handle is.
func (a *actor) moveHandle(ctx context.Context) {
	if a.handle == nil {
		id := "handle-" + a.client.name
		if !a.register(ctx, id, registry.FencingOptional) {
			return
		}
		o := a.until(ctx, model.GrantHandle{Scope: a.onceScope(0), ProcessID: id})
		if o.Outcome == history.OK {
			a.handle = &handle{process: id}
		}
		return
	}
	h := a.handle
	call := model.TransferHandleGrants{From: a.onceScope(h.scope), To: a.onceScope(h.scope + 1), ProcessIDs: []string{h.process}}
	o := a.client.Do(ctx, call)
	if o.Outcome == history.OK {
		h.scope++
		return
	}
	look := a.until(ctx, model.HasHandleGrant{Scope: call.To, ProcessID: h.process})
	if look.Answer.Has {
		h.scope++
	}
}

// claimOnce claims a lease under a new incarnation, appends under its fence, and releases it.
func (a *actor) claimOnce(ctx context.Context) {
	id := a.places.use(a.place("once"), onceUses)
	if !a.register(ctx, id, registry.FencingOptional) {
		return
	}
	if lease, _ := a.claim(ctx, id, a.ttlMs()); lease != nil {
		a.change(ctx, a.entry(id, lease.Fence()), model.EventsAfter{ProcessID: id})
		a.release(ctx, lease)
	}
}
