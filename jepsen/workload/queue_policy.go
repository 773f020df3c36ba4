package workload

import (
	"context"
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// signalled is among how many of the latest processes one is chosen that gets an
// event.
const signalled = 12

// jobTurn adds work, signals it, or works.
func (a *actor) jobTurn(ctx context.Context) {
	switch weighted(a.random, 4, 4, 9) {
	case 0:
		a.until(ctx, model.RegisterProcess{Registration: a.job()})
	case 1:
		if ids := a.client.recorder.Processes(); len(ids) > 0 {
			id := ids[max(0, len(ids)-1-a.random.IntN(signalled))]
			a.client.Do(ctx, a.entry(id, nil))
		}
	case 2:
		ttlMs := 200 + a.random.Uint64N(1000)
		for _, lease := range a.claimNext(ctx, ttlMs, 1+a.random.IntN(2)) {
			a.runJob(ctx, &lease, ttlMs)
		}
	}
}

// job is new work. A third of it starts later.
func (a *actor) job() registry.ProcessRegistration {
	r := registration(fmt.Sprintf("job-%s-%d", a.client.name, a.next()), "", registry.FencingRequired)
	r.Identity.Kind = jobKind
	r.Policy = registry.ProcessPolicy{
		Priority: uint8(a.random.IntN(4)), MaxFailures: 1 + a.random.Uint64N(3), Backoff: registry.Backoff{FirstMs: 50, LongestMs: 400},
	}
	if a.random.IntN(3) == 0 {
		r.NotBefore.AfterMs = 100 + a.random.Uint64N(1000)
	}
	return r
}

// runJob is what becomes of one attempt. Nobody completes a process and then fails
// it: such a failure does not count.
func (a *actor) runJob(ctx context.Context, lease *registry.ProcessLease, ttlMs uint64) {
	completion := registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}
	switch weighted(a.random, 5, 3, 3, 4, 2, 1) {
	case 0:
		a.complete(ctx, lease, `"done"`)
	case 1:
		a.park(ctx, completion, registry.Moment{})
	case 2:
		a.park(ctx, completion, registry.Moment{AfterMs: 100 + a.random.Uint64N(1000)})
	case 3:
		failure := &registry.RunFailure{Code: "broken", Message: fmt.Sprintf("%s/%d", a.client.name, a.next())}
		a.client.Do(ctx, model.ReleaseForRetry{Completion: completion, Retry: registry.Retry{Failure: failure}})
	case 4:
		// Die: the lease runs out, which is a failure.
	case 5:
		// Come back when it has run out, and has perhaps been handed out again.
		a.rest(ctx, time.Duration(ttlMs)*time.Millisecond, time.Duration(ttlMs+600)*time.Millisecond)
		a.park(ctx, completion, registry.Moment{})
	}
}

// park parks a process until an event comes that is not in its log yet, or a time.
func (a *actor) park(ctx context.Context, completion registry.ProcessLeaseCompletion, until registry.Moment) {
	parking := registry.Parking{EventTypes: []string{eventType}, Until: until}
	if events := a.client.Do(ctx, model.EventsAfter{ProcessID: completion.ProcessID}).Answer.Events; len(events) > 0 {
		parking.AfterSequence = events[len(events)-1].Sequence
	}
	a.client.Do(ctx, model.Park{Completion: completion, Parking: parking})
}
