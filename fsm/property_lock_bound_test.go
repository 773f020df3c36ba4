package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// mixedIDs are a lock and the slots of its name.
var mixedIDs = []string{"l", "l/slot-0", "l/slot-1", "l/slot-2"}

var boundGenerators = []generator{
	{"acquire", 16, (*harness).acquireCall},
	{"create a lock", 6, (*harness).createLockCall},
	{"register a lock", 2, (*harness).ownLockCall},
	{"claim", 4, (*harness).claimCall},
	{"reclaim", 3, (*harness).reclaimCall},
	{"release", 6, (*harness).releaseCall},
	{"renew", 1, (*harness).renewCall},
	{"finish a lock", 2, (*harness).finishLockCall},
	{"prune", 3, (*harness).pruneCall},
	{"retention", 1, (*harness).retentionCall},
	{"limit the locks' kinds", 1, (*harness).kindLimitCall},
	{"update", 1, (*harness).policyCall},
	{"claim next", 1, (*harness).claimNextCall},
	{"roll back", 2, (*harness).rolledBackClaimCall},
	{"upkeep", 1, (*harness).upkeepCall},
	{"anything", 6, (*harness).anyCall},
}

// acquireCall draws the claim that the leader makes for AcquireLock. Unlike the leader's queue, it does not
// wait until the claim can succeed. The holder often repeats its claim.
func (h *harness) acquireCall(t *rapid.T, id string) *call {
	if !h.model.MarksLocks {
		return h.claimCall(t, id)
	}
	op := model.ClaimLock{ClaimProcessLease: model.ClaimProcessLease{
		ProcessID: id, Owner: pick(t, owners, "owner"), TTLMs: pick(t, ttls, "ttl"), Token: fmt.Sprint("lock-", h.index, "-", id),
	}}
	p := h.model.Processes[id]
	if p != nil && p.Lease.Held && sometimes(t, "the holder") {
		op.Owner = p.Lease.Owner
	}
	if _, slot, _ := rules.ParseSlotID(id); p != nil && p.IsSlot() && !rarely(t, "by its ID") {
		op.Slots = uint32(slot + pick(t, []int{2, 1, 3}, "slots from this one on"))
	}
	body := &fsm.ClaimProcessLease{ProcessID: id, Owner: op.Owner, TTLMs: op.TTLMs, LeaseToken: op.Token, Lock: true, Slots: op.Slots}
	return made(op, func(ctx context.Context, _ *decide.Registry) model.Answer {
		result, err := h.log.Propose(ctx, func(decide.Records) (fsm.Command, error) { return fsm.Command{Body: body}, nil })
		if result.Refusal != nil {
			err = result.Refusal
		}
		return answerOf(err, func(a *model.Answer) { a.Lease, a.Busy = result.Lease, result.Busy })
	})
}

// ownLockCall draws an application's registration of an externally owned process, which may be a lock at
// once, become one later, or never.
func (h *harness) ownLockCall(t *rapid.T, id string) *call {
	id = h.such(t, id, func(p *model.Process) bool { return p == nil })
	r := lockRegistration(t, id)
	switch rapid.IntRange(0, 4).Draw(t, "variant") {
	case 1:
		r.Input.Metadata, r.LimitKeys = registry.JSON(`"own"`), h.limitKeys(t)
	case 2:
		r.EventTypes = []registry.ProcessEventType{declare(pick(t, []string{"work.step", "note"}, "type"), registry.EventSemanticsSpec{})}
	case 3:
		r.WakeTarget = target(t, "wake target")
	case 4:
		h.maybeKeys(t, &r)
	}
	return write(model.RegisterProcess{Registration: r})
}

// finishLockCall draws one of the writes that finish a lock, often without a fence.
func (h *harness) finishLockCall(t *rapid.T, id string) *call {
	id = h.leased(t, id)
	var fence *registry.Fence
	if rapid.Bool().Draw(t, "fenced") {
		fence = h.fence(t, id)
	}
	event := func(eventType, key, payload string) model.Op {
		request := registry.ProcessEventAppendRequest{EventType: eventType, Payload: registry.JSON(payload), Replay: &registry.Replay{Key: key}}
		return model.AppendEvent{ProcessID: id, Fence: fence, Request: request}
	}
	return write(pick(t, []model.Op{
		model.CompleteProcess{ProcessID: id, Output: outputs[0], Fence: fence},
		event("process.cancel_requested", "process:"+id+":cancel_requested:1:forced", `{"reason":"enough"}`),
		event("process.failed", "failed", `{"await_output":[7]}`),
		event("process.cancel_requested", "polite", `{"reason":"enough"}`),
	}, "write"))
}

// kindLimitCall draws a limit that a single process of a lock's kind would use up.
func (h *harness) kindLimitCall(t *rapid.T, _ string) *call {
	target := registry.LimitTarget{Key: pick(t, []string{"kind/mail", "kind/external"}, "kind")}
	limit := registry.Limit{Running: new(uint64(1)), Unfinished: new(pick(t, []uint64{0, 1}, "share"))}
	op := model.SetLimit{Target: target, Limit: &limit, By: registry.Author{Unverified: true}}
	return made(op, func(ctx context.Context, r *decide.Registry) model.Answer {
		return done(r.SetLimit(ctx, target, limit))
	})
}

// rolledBackClaimCall draws a batch that changes the holders of a name, and is then rejected.
func (h *harness) rolledBackClaimCall(t *rapid.T, id string) *call {
	draw := pick(t, []func(*rapid.T, string) *call{h.claimCall, h.reclaimCall, h.releaseCall}, "change")
	return batchOf(draw(t, id).op, model.AckWake{ProcessID: "nobody", Sequence: 1})
}

// checkBounds checks after an entry that no holder shares its name with more holders than its call has
// allowed. Like checkInvariants, it does not use the model.
func (h *harness) checkBounds(t *rapid.T, commands []fsm.Command, entry fsm.EntryResult) {
	now := h.position()
	if now.Format < 8 {
		h.lastUnbounded = now.Fencing
		return
	}
	for i, result := range entry.Results {
		if claim, ok := commands[i].Body.(*fsm.ClaimProcessLease); ok && claim.Lock && result.Lease != nil && !result.Busy {
			token := result.Lease.FencingToken
			h.askedSlots[token] = append(h.askedSlots[token], claim.Slots)
		}
	}
	holders, bounds := map[string][]string{}, map[string][]uint32{}
	for _, id := range h.ids {
		lease, _ := h.registry.GetProcessLease(context.Background(), id)
		if lease == nil || lease.ExpiresAtMs <= now.ClockMs {
			continue
		}
		record, err := h.registry.GetProcess(registry.WithLargeValues(context.Background()), id)
		if err != nil {
			t.Fatal(err)
		}
		asked := h.askedSlots[lease.FencingToken]
		switch name, _, ok := rules.ParseSlotID(id); {
		case ok && record.Lock && rules.IsSlot(&record.ProcessRegistration):
			holders[name], bounds[name] = append(holders[name], id), append(bounds[name], asked...)
		case asked != nil, record.Lock && lease.FencingToken > h.lastUnbounded:
			holders[id], bounds[id] = append(holders[id], id), append(bounds[id], 1)
		case record.Lock:
			holders[id] = append(holders[id], id)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(bounds)) {
		for _, bound := range bounds[name] {
			if bound > 0 && len(holders[name]) > int(bound) {
				t.Fatalf("%q hold the name %s, although one of them allows only %d", holders[name], name, bound)
			}
		}
	}
}

// checkWithoutLocks compares the reads of a job-facing client, and the stuck list.
func (h *harness) checkWithoutLocks(t *rapid.T) {
	for _, op := range []model.ListProcesses{
		{Filter: registry.ProcessListFilter{Status: registry.StatusAny}, WithoutLocks: true},
		{Filter: registry.ProcessListFilter{Status: registry.StatusAny}},
		{Filter: registry.ProcessListFilter{Stuck: true}},
	} {
		listed(h, t, op, 2, records, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			if op.WithoutLocks {
				ctx = registry.WithoutLocks(ctx)
			}
			return h.registry.ListProcesses(ctx, op.Filter, page)
		})
	}
	id := pick(t, h.ids, "process")
	_, err := h.registry.GetProcess(registry.WithoutLocks(context.Background()), id)
	if lock := isLock(h.model.Processes[id]); lock != errors.Is(err, registry.ErrInvalidArgument) {
		t.Fatalf("%s is a lock: %v, and a read without locks returns %v", id, lock, err)
	}
}

// countBounds counts what an operation has done under the rules for locks of format 8.
func (r *reach) countBounds(before, after *model.State, op model.Op, a model.Answer) {
	if !before.MarksLocks {
		return
	}
	live := func(p *model.Process) bool { return p.Lease.Held && p.Lease.EndMs > before.LeaseTimeMs }
	var id string
	switch op := op.(type) {
	case model.ClaimLock:
		id = op.ProcessID
		if p := before.Processes[id]; a.Lease != nil && !a.Busy && !p.Marked {
			r.seenIf("a conversion", after.Processes[id].Marked)
			r.seenIf("a process that cannot be a lock", !after.Processes[id].Marked)
		}
	case model.ClaimProcessLease:
		id = op.ProcessID
	case model.ReclaimProcessLease:
		id = op.ProcessID
	case model.CompleteProcess:
		r.seenIf("Unfenced CompleteProcess", a.Code == registry.CodeFenced && op.Fence == nil && isLock(before.Processes[op.ProcessID]))
	case model.AppendEvent:
		r.seenIf("Unfenced "+op.Request.EventType, a.Code == registry.CodeFenced && op.Fence == nil && isLock(before.Processes[op.ProcessID]))
	case model.PruneTerminalProcesses:
		for _, p := range after.Processes {
			r.seenIf("a held lock that a prune skips", p.Marked && !unfinished(p) && p.UpdatedAtMs < op.CutoffMs && live(p))
		}
	}
	p := before.Processes[id]
	if p == nil || a.Lease == nil {
		return
	}
	if a.Busy && a.Lease.ProcessID != id {
		r.seen("Bounded " + model.Name(op))
		r.seenIf("Bounded holder", live(p) && model.Name(op) == "ClaimLock")
		holders := slices.DeleteFunc(before.OthersOfName(p), func(other *model.Process) bool { return !live(other) })
		claim, _ := op.(model.ClaimLock)
		r.seenIf("Bounded by another slot's call", int(claim.Slots) > len(holders) && holders[0].IsSlot())
		r.seenIf("Bounded slot beside the lock", p.IsSlot() && !holders[0].IsSlot())
		r.seenIf("Bounded lock beside a slot", !p.IsSlot())
	}
	for _, other := range before.OthersOfName(p) {
		own := after.Processes[id].Lease.Bound
		r.seenIf("a name that two numbers share", !a.Busy && live(other) && other.Lease.Bound > 0 && own > 0 && other.Lease.Bound != own)
		r.seenIf("an expired lease that a grant removes", !after.Processes[other.Registration.ID].Lease.Held)
	}
}

// countRaise counts what the raise to format 8 finds.
func (r *reach) countRaise(s *model.State) {
	held := 0
	for _, id := range mixedIDs {
		if p := s.Processes[id]; isLock(p) && p.Lease.Held && p.Lease.EndMs > s.LeaseTimeMs {
			held++
		}
	}
	r.seenIf("a raise with several holders of a name", !s.MarksLocks && held > 1)
}

// TestLockBoundsAgreeWithTheModel mixes a lock and several numbers of slots under one name, beside jobs and
// limits of the locks' kinds. It runs at formats 7 and 8, and across the raise.
//
// Covers G6.
func TestLockBoundsAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{
		"a": {
			"conversion", "process that cannot be a lock", "held lock that a prune skips", "name that two numbers share",
			"raise with several holders of a name",
		},
		"an":       {"expired lease that a grant removes"},
		"Unfenced": {"CompleteProcess", "process.cancel_requested", "process.failed"},
		"Bounded": {
			"ClaimLock", "ClaimProcessLease", "ReclaimProcessLease", "holder", "by another slot's call", "slot beside the lock", "lock beside a slot",
		},
	}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, pick(t, []uint32{fsm.NewestFormat, 7}, "format"))
		h.ids, h.generators, h.weighted = slices.Concat(mixedIDs, processIDs), boundGenerators, weighted(boundGenerators)
		for _, id := range mixedIDs[rapid.IntRange(0, 1).Draw(t, "missing locks"):] {
			h.runBatch(t, []*call{h.createNamedLockCall(t, id)})
		}
		check := func(t *rapid.T) {
			h.checkState(t)
			h.checkProcess(t, pick(t, h.ids, "process"))
			h.checkWithoutLocks(t)
			h.checkLimits(t, 4)
			h.checkRetention(t)
			h.checkTime(t)
		}
		actions := h.treeActions([]int{4, 1, 8}, check, func(_, _ *model.State) {})
		actions["the format is raised"] = func(t *rapid.T) {
			seen.countRaise(h.model)
			h.raiseFormat(t, fsm.NewestFormat)
		}
		t.Repeat(actions)
		h.check(t)
	})
}
