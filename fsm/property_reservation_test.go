package fsm_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

var (
	// contendedKeys have limits so tight that nearly every grant fills one. The last two take turns.
	contendedKeys   = []string{"api", "c/a", "t/1", "t/2"}
	contendedLimits = []registry.Limit{
		{Running: new(uint64(1))}, {Running: new(uint64(1))}, {Starts: 1, PerMs: 12_000}, {Running: new(uint64(2))},
		{Running: new(uint64(2)), Starts: 2, PerMs: 15_000}, {},
	}
	contendedTargets = []registry.LimitTarget{{Key: "api"}, {Key: "c/a"}, {Key: "t/", Each: true}}
)

// contention makes the calls of a workload in which jobs with one key overtake jobs with several.
// Calls that are drawn independently of each other hardly ever starve a job.
type contention struct {
	*harness
	jobs int
}

// do makes a call in an entry of its own.
func (c *contention) do(t *rapid.T, one *call) {
	before := c.model.Clone()
	c.runBatch(t, []*call{one})
	c.reach.countReservations(before, c.model)
}

func (c *contention) submit(t *rapid.T, kind string, priority uint8, keys ...string) {
	c.jobs++
	r := registry.ProcessRegistration{
		ID: fmt.Sprint("job-", c.jobs), Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: kind}, LimitKeys: keys,
		Policy: registry.ProcessPolicy{Priority: priority},
	}
	if rarely(t, "special") {
		r.Policy = pick(t, policies, "policy")
		c.maybeKeys(t, &r)
	}
	c.ids = append(c.ids, r.ID)
	c.do(t, write(model.RegisterProcess{Registration: r}))
}

// starve submits a job, and later jobs that compete for each of its keys.
func (c *contention) starve(t *rapid.T) {
	c.shrink(t)
	keys := rapid.SliceOfNDistinct(rapid.SampledFrom(contendedKeys), 1, 3, rapid.ID).Draw(t, "keys")
	if len(keys) == 1 && !sometimes(t, "a race for one key") {
		keys = contendedKeys[:2]
	}
	c.submit(t, pick(t, []string{"external", "mail"}, "kind"), pick(t, []uint8{0, 1, 2}, "priority"), keys...)
	if sometimes(t, "a strict job") {
		c.makeStrict(t, keys)
	}
	if sometimes(t, "a rival") {
		// The search may come to the lower-ranked of the two first.
		c.submit(t, pick(t, []string{"external", "mail"}, "kind"), pick(t, []uint8{3, 0}, "priority"), rapid.Permutation(keys).Draw(t, "its keys")...)
	}
	if len(keys) == 1 {
		keys = slices.Repeat(keys, 4)
	}
	c.refill(t, 0, keys)
}

// makeStrict submits a job, lets a handler with a version begin it, and only then gives it its keys.
func (c *contention) makeStrict(t *rapid.T, keys []string) {
	c.submit(t, "external", registry.MaxPriority)
	id, kinds := c.ids[len(c.ids)-1], []string{"external"}
	versions := []registry.HandlerVersion{{Kind: kinds[0], Version: 1}}
	c.do(t, claimNextCall(model.ClaimNext{Owner: owners[0], TTLMs: 600_000, Limit: 1, Kinds: kinds, HandlerVersions: versions}))
	if p := c.model.Processes[id]; p != nil && p.Lease.Held {
		completion := registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: p.Lease.Token}
		change := registry.ProcessUpdate{LimitKeys: &registry.LimitKeys{Keys: keys}}
		c.do(t, write(model.UpdateProcess{ProcessID: id, Change: change}))
		c.do(t, write(model.ReleaseForRetry{Completion: completion}))
	}
}

// finish completes a job that has a live lease under a key, if there is one.
func (c *contention) finish(t *rapid.T, key string) {
	for _, id := range c.ids {
		if p := c.model.Processes[id]; p != nil && p.Lease.Held && !p.Lease.Over && slices.Contains(p.Lease.Keys, key) {
			fence := registry.Fence{LeaseToken: p.Lease.Token, FencingToken: p.Lease.Fencing}
			c.do(t, finishCall(model.FinishProcesses{Ends: []registry.ProcessEnd{{ProcessID: id, Output: outputs[0], Fence: fence}}}))
			return
		}
	}
}

// refill lets a later job take a unit of each key as soon as it becomes free.
func (c *contention) refill(t *rapid.T, priority uint8, keys []string) {
	for _, key := range keys {
		if key != "api" && rarely(t, "with a provider") {
			c.submit(t, "mail", priority, key, "api")
		} else {
			c.submit(t, "mail", priority, key)
		}
		c.finish(t, key)
		c.do(t, claimNextCall(model.ClaimNext{Owner: owners[0], TTLMs: pick(t, []uint64{600_000, 600_000, 12_000}, "ttl"), Limit: 2, Kinds: []string{"mail"}}))
	}
}

// passTime mostly moves to the end of a phase, or to just before it.
func (c *contention) passTime(t *rapid.T) {
	before, ms := c.model.Clone(), pick(t, []uint64{3000, 1, 10_000}, "time")
	for _, r := range before.Limits.Reservations {
		if r.EndMs > before.LeaseTimeMs && !rarely(t, "any time") {
			ms = r.EndMs - before.LeaseTimeMs - pick(t, []uint64{0, 0, 0, 1}, "before the end")
		}
	}
	c.passLeaseTime(t, ms)
	c.reach.countReservations(before, c.model)
}

// advance does what a reservation is waiting for: it frees a held key, or lets time pass.
func (c *contention) advance(t *rapid.T) {
	if len(c.model.Limits.Reservations) == 0 {
		c.starve(t)
		return
	}
	switch r := pick(t, c.model.Limits.Reservations, "reservation"); {
	case r.Phase == model.PhaseDormant || r.Phase == model.PhaseActive && rapid.Bool().Draw(t, "free a key"):
		c.finish(t, pick(t, r.Held, "held key"))
	case r.Phase == model.PhaseReady && rapid.Bool().Draw(t, "claim"):
		c.do(t, claimNextCall(model.ClaimNext{Owner: owners[0], TTLMs: 600_000, Limit: pick(t, []int{1, 3}, "limit")}))
	default:
		c.passTime(t)
	}
}

// disturb makes any call that can end a reservation, mostly about a job that has one.
func (c *contention) disturb(t *rapid.T) {
	id := c.such(t, pick(t, c.ids, "job"), func(p *model.Process) bool { return p != nil && c.model.ReservationOf(p) != nil })
	c.do(t, c.drawCall(t, id))
}

// shrink keeps the state small, because the model scans all of it for every key of every job.
func (c *contention) shrink(t *rapid.T) {
	if len(c.ids) <= 14 {
		return
	}
	var cancel []*call
	c.ids = slices.DeleteFunc(c.ids, func(id string) bool { return !unfinished(c.model.Processes[id]) })
	for _, id := range c.ids {
		if p := c.model.Processes[id]; !p.Lease.Held && c.model.ReservationOf(p) == nil && len(c.ids)-len(cancel) > 8 {
			cancel = append(cancel, write(model.AppendEvent{ProcessID: id, Request: registry.ForcedCancelRequest(id, nil)}))
		}
	}
	c.runBatch(t, cancel)
	c.do(t, c.pruneAll())
}

// countReservations counts the changes of phase between two states.
func (r *reach) countReservations(before, after *model.State) {
	find := func(s *model.State, wanted *model.Reservation) *model.Reservation {
		if p := s.Processes[wanted.ProcessID]; p != nil && p.Life == wanted.Life {
			return s.ReservationOf(p)
		}
		return nil
	}
	for _, now := range after.Limits.Reservations {
		old := find(before, now)
		if old != nil && old.Phase == now.Phase {
			continue
		}
		r.seen("reservation " + string(now.Phase))
		r.seenIf("reservation active again", old != nil && now.Phase == model.PhaseActive)
		for _, other := range before.Limits.Reservations {
			holds := slices.ContainsFunc(other.Held, func(key string) bool { return slices.Contains(now.Held, key) })
			p := after.Processes[other.ProcessID]
			r.seenIf("reservation taken over", holds && find(after, other) == nil && unfinished(p) && !p.Lease.Held && now.Priority >= other.Priority)
		}
	}
	for _, old := range before.Limits.Reservations {
		p := after.Processes[old.ProcessID]
		r.seenIf("reservation granted", p != nil && p.Runs.Attempts > before.Processes[old.ProcessID].Runs.Attempts)
	}
	r.seenIf("reservation lapsed", len(after.Limits.Unserved) > len(before.Limits.Unserved))
	for needs := range after.Limits.Unserved {
		r.seenIf("reservation lapsed for a version", needs.Version > 0 && !before.Limits.Unserved[needs])
	}
}

// TestReservationsAgreeWithTheModel starves jobs, and takes their reservations through all phases.
func TestReservationsAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	disturbances := []generator{
		{"limit", 3, (*harness).limitCall}, {"release for retry", 3, (*harness).retryCall}, {"claim", 2, (*harness).claimCall},
		{"set policy", 2, (*harness).policyCall}, {"batch", 2, (*harness).batchCall}, {"cancel", 1, (*harness).cancelCall},
		{"continue", 1, (*harness).continueCall}, {"in a session", 1, (*harness).stampedCall}, {"upkeep", 1, (*harness).upkeepCall},
	}
	seen.check(t, map[string][]string{
		"reservation": {"active", "dormant", "active again", "ready", "granted", "lapsed", "lapsed for a version", "taken over"},
	}, func(t *rapid.T) {
		c := &contention{harness: newHarness(t, seen)}
		c.raiseFormat(t, fsm.NewestFormat)
		c.ids, c.generators, c.weighted = slices.Clone(c.ids), disturbances, weighted(disturbances)
		for _, target := range contendedTargets {
			limit := pick(t, contendedLimits, "limit")
			c.do(t, made(model.SetLimit{Target: target, Limit: &limit, By: registry.Author{Unverified: true}}, func(ctx context.Context, r *decide.Registry) model.Answer {
				return done(r.SetLimit(ctx, target, limit))
			}))
		}
		c.refill(t, 0, contendedKeys)
		t.Repeat(map[string]func(*rapid.T){
			"advance": c.advance, "advance again": c.advance, "advance further": c.advance,
			"starve": c.starve, "time passes": c.passTime, "disturb": c.disturb,
			"refill": func(t *rapid.T) {
				c.refill(t, pick(t, []uint8{0, 0, 1, 3}, "priority"), []string{pick(t, contendedKeys, "key")})
			},
			"claim":              func(t *rapid.T) { c.do(t, c.claimNextCall(t, "")) },
			"restore a snapshot": c.restartLeader,
			"": func(t *rapid.T) {
				c.checkState(t)
				c.checkLimits(t, 100)
				c.checkTime(t)
				c.checkProcess(t, pick(t, c.ids, "job"))
			},
		})
		if hashOf(t, c.follower) != hashOf(t, c.log.machine) {
			t.Fatal("the replica that was never restored has another hash")
		}
	})
}
