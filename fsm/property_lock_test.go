package fsm_test

import (
	"context"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// lockIDs include one that is the prefix of others.
var lockIDs = []string{"a", "b", "l", "l/1", "l/2", "m"}

var lockGenerators = []generator{
	{"create a lock", 8, (*harness).createLockCall},
	{"claim", 5, (*harness).claimCall},
	{"acquire", 3, (*harness).acquireCall},
	{"release", 4, (*harness).releaseCall},
	{"upkeep", 4, (*harness).upkeepCall},
	{"keep a lock", 3, (*harness).keepLockCall},
	{"roll back", 3, (*harness).rolledBackLockCall},
	{"spawn", 1, (*harness).spawnCall},
	{"depend on a lock", 2, (*harness).dependentCall},
	{"park", 4, (*harness).parkCall},
	{"renew", 2, (*harness).renewCall},
	{"reclaim", 2, (*harness).reclaimCall},
	{"release for retry", 1, (*harness).retryCall},
	{"update", 1, (*harness).policyCall},
	{"prune", 2, (*harness).pruneCall},
	{"anything", 8, (*harness).anyCall},
}

func isLock(p *model.Process) bool { return p != nil && p.IsLock() }

func temporary(p *model.Process) bool { return p != nil && p.Temporary }

func lockRegistration(t *rapid.T, id string) registry.ProcessRegistration {
	kind := pick(t, []string{"", "", "mail"}, "kind of lock")
	if _, _, named := rules.ParseSlotID(id); named != rarely(t, "not as its ID says") {
		return rules.SlotRegistration(id, kind)
	}
	if rarely(t, "through a wrapper") {
		return rules.MarkedLockRegistration(id, kind)
	}
	return rules.LockRegistration(id, kind)
}

// createLockCall draws the command with which the leader creates a lock for a waiter.
func (h *harness) createLockCall(t *rapid.T, id string) *call {
	return h.createNamedLockCall(t, h.such(t, id, func(p *model.Process) bool { return p == nil }))
}

func (h *harness) createNamedLockCall(t *rapid.T, id string) *call {
	op := model.CreateLock{Registration: lockRegistration(t, id), Temporary: h.position().Format >= 7 && !rarely(t, "permanent")}
	complete := op.Registration
	rules.CompleteRegistration(&complete)
	hash, err := complete.Hash()
	if err != nil {
		t.Fatal(err)
	}
	return h.commandCall(op, &fsm.RegisterProcess{Registration: op.Registration, Hash: hash, Temporary: op.Temporary, Lock: h.model.MarksLocks})
}

// keepLockCall draws a write that may make a temporary lock permanent.
func (h *harness) keepLockCall(t *rapid.T, id string) *call {
	id = h.such(t, id, temporary)
	return write(pick(t, []model.Op{
		model.RegisterProcess{Registration: lockRegistration(t, id)},
		model.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{EventType: registry.EventResumed, Payload: registry.JSON(`{}`)}},
		model.GrantHandle{Scope: scopes[0], ProcessID: id},
		model.CompleteProcess{ProcessID: id, Output: outputs[0]},
	}, "write"))
}

// dependentCall draws a child of a temporary lock, or suspends a process until such a lock finishes.
func (h *harness) dependentCall(t *rapid.T, id string) *call {
	lock := h.such(t, id, temporary)
	if len(h.leases) > 0 && rapid.Bool().Draw(t, "suspend") {
		if held := h.held(t, id); held.ProcessID != lock {
			return write(model.Park{Completion: held, Parking: registry.Parking{ProcessID: lock}})
		}
	}
	return write(model.RegisterProcess{Registration: registry.ProcessRegistration{
		ID: h.such(t, id, func(p *model.Process) bool { return p == nil }), Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "mail"}, Parent: pick(t, parentLinks, "link"),
		Provenance: registry.Provenance{CausedBy: &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: lock}},
	}})
}

// rolledBackLockCall draws a batch that changes a lock, and is then rejected.
func (h *harness) rolledBackLockCall(t *rapid.T, id string) *call {
	draw := pick(t, []func(*rapid.T, string) *call{h.keepLockCall, h.keepLockCall, h.releaseCall, h.claimCall}, "change")
	return batchOf(draw(t, h.such(t, id, temporary)).op, model.AckWake{ProcessID: "nobody", Sequence: 1})
}

// observeHolders follows an entry as an observer does, and checks which expiries it reports. The model
// has not applied the entry yet.
func (h *harness) observeHolders(t *rapid.T, commands []fsm.Command, result fsm.EntryResult) {
	h.log.machine.Read(func(v fsm.View) {
		for _, change := range result.Holders {
			if lock := v.LockAfter(change, nil); change.Lock && lock.FencingToken > 0 {
				h.observed[lock.Name] = lock.FencingToken
			} else if change.Lock {
				delete(h.observed, lock.Name)
			}
		}
	})
	expired, nowMs := 0, h.position().LeaseTimeMs
	for id, p := range h.model.Processes {
		if !unfinished(p) || !p.Lease.Held || p.Lease.EndMs <= h.model.LeaseTimeMs || p.Lease.EndMs > nowMs {
			continue
		}
		expired++
		h.reach.seenIf("a lock that expires", p.IsObservable())
		if want := (fsm.HolderChange{ProcessID: id, Kind: p.Registration.Identity.Kind, Lock: p.IsObservable()}); !slices.Contains(result.Holders, want) {
			t.Fatalf("the entry reports %+v, without the expiry %+v", result.Holders, want)
		}
	}
	if _, tick := commands[0].Body.(*fsm.Tick); tick && len(commands) == 1 && (len(result.Holders) != expired || len(result.Changes) > 0) {
		t.Fatalf("a tick with %d expiries reports the holders %+v and the changes %+v", expired, result.Holders, result.Changes)
	}
}

// checkObserver fails if an entry has not reported a change of a lock's holder.
func (h *harness) checkObserver(t *rapid.T) {
	held := map[string]uint64{}
	for _, lock := range h.model.Do(model.ListLocks{Filter: registry.LockFilter{Held: true}}).Locks {
		held[lock.Name] = lock.FencingToken
	}
	if !maps.Equal(h.observed, held) {
		t.Fatalf("an observer knows the held locks %v, the model has %v", h.observed, held)
	}
}

// checkLocks compares the lists, and the views with which the leader queues and observes locks.
func (h *harness) checkLocks(t *rapid.T, size int) {
	locks := func(a *model.Answer, items []registry.LockStatus) { a.Locks = items }
	drawn := registry.LockFilter{
		Name: pick(t, append([]string{"", "", "", "none"}, h.ids...), "name"), Prefix: pick(t, []string{"", "l", "l/", "a"}, "prefix"), Held: sometimes(t, "held"),
	}
	for _, filter := range []registry.LockFilter{{}, drawn} {
		listed(h, t, model.ListLocks{Filter: filter}, size, locks, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LockStatus], error) {
			return h.registry.ListLocks(ctx, filter, page)
		})
	}
	stamp := h.model.ClockMs - 1 + pick(t, steps, "next stamp")
	next := h.model.Clone()
	next.Apply(model.Entry{Term: next.TakeoverTerm, CommitTerm: next.TakeoverTerm, StampMs: stamp})
	h.log.machine.Read(func(v fsm.View) {
		if due := h.model.DueLocks(); v.HasLocksToDelete() != (len(due) > 0) {
			t.Fatalf("the leader would delete locks: %v, the model has %q", v.HasLocksToDelete(), due)
		}
		for _, id := range h.ids {
			want := registry.LockStatus{Name: id, Kind: "earlier"}
			if p := h.model.Processes[id]; p != nil && p.IsObservable() {
				want = h.model.LockStatus(p)
			}
			if got := v.LockAfter(fsm.HolderChange{ProcessID: id, Kind: "earlier", Lock: true}, nil); dump(got) != dump(want) {
				t.Fatalf("an observer gets %+v, the model has %+v", got, want)
			}
			h.checkLeaseAt(t, v, next, id, stamp)
		}
	})
}

// checkLeaseAt compares a prediction with next, which is the model after an empty entry with that stamp.
func (h *harness) checkLeaseAt(t *rapid.T, v fsm.View, next *model.State, id string, stamp uint64) {
	var want fsm.LeaseState
	if p := next.Processes[id]; p != nil {
		want.State, want.Slot = p.State, string(p.Registration.Identity.Definition) == `"holdfast/slot"`
		want.Job = slices.ContainsFunc(p.Registration.EventTypes, func(e registry.ProcessEventType) bool { return e.Name == "work.step" })
		if p.Lease.Held && p.Lease.EndMs > next.LeaseTimeMs {
			want.Live = h.model.Do(model.GetProcessLease{ProcessID: id}).Lease
		}
		expires := unfinished(p) && want.Live == nil && p.Lease.EndMs > h.model.LeaseTimeMs
		if expires && !slices.Contains(v.DueAt(stamp), id) {
			t.Fatalf("the lease of %s expires at %d, but only %q are due", id, stamp, v.DueAt(stamp))
		}
	}
	if got := v.LeaseAt(id, stamp); dump(got) != dump(want) {
		t.Fatalf("a claim of %s at %d would find\n got  %s\n want %s", id, stamp, dump(got), dump(want))
	}
}

// passToDeletion advances lease time to when a temporary lock is due, or to just before.
func (h *harness) passToDeletion(t *rapid.T) {
	p := h.model.Processes[h.such(t, h.ids[0], temporary)]
	if !temporary(p) {
		return
	}
	if dueMs := p.DeletionMs() - pick(t, []uint64{0, 1}, "early"); dueMs > h.model.LeaseTimeMs {
		h.passLeaseTime(t, min(dueMs-h.model.LeaseTimeMs, 20_000))
	}
}

// countLocks counts what an operation has done to temporary locks.
func (r *reach) countLocks(before, after *model.State, op model.Op, a model.Answer) {
	for id, old := range before.Processes {
		p := after.Processes[id]
		switch {
		case !old.Temporary:
		case p == nil:
			r.pruned[id] = true
			r.seenIf("a deletion after an expiry", old.Lease.Held)
			r.seenIf("a deletion after a release", !old.Lease.Held && old.Lease.Fencing > 0)
			r.seenIf("a deletion of an unused lock", old.Lease.Fencing == 0)
		case !p.Temporary:
			r.seen("Kept by " + model.Name(op))
			r.seenIf("Kept for a child", op == model.DeleteLocks{} && after.HasChild(p))
			r.seenIf("Kept for a suspended process", op == model.DeleteLocks{} && after.IsAwaited(id))
		case p.Lease.Fencing > old.Lease.Fencing:
			r.seenIf("a lease of a lock that was due", slices.Contains(before.DueLocks(), id))
			r.seenIf("a lease of a lock that was created again", r.pruned[id])
		case old.Lease.Held && !p.Lease.Held:
			r.seen("Freed by " + model.Name(op))
		}
	}
	if batch, ok := op.(model.Batch); ok && a.Code != 0 && *a.Fields.Operation > 0 {
		undone, _ := model.Step(before, batch.Ops[0])
		for id, p := range undone.Processes {
			r.seenIf("a rollback that leaves a lock temporary", !p.Temporary && temporary(before.Processes[id]))
		}
	}
}

// TestLocksAgreeWithTheModel creates, uses and deletes temporary locks among all other calls. The leader's
// upkeep is one of the random calls, so it is often late.
//
// Covers G3.
func TestLocksAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{
		"a": {
			"lock that expires", "deletion after an expiry", "deletion after a release", "deletion of an unused lock", "lease of a lock that was due",
			"lease of a lock that was created again", "rollback that leaves a lock temporary",
		},
		"Kept":       {"by RegisterProcess", "by AppendEvent", "by GrantHandle", "by CompleteProcess", "for a child", "for a suspended process"},
		"Freed":      {"by CompleteProcessLease", "by ReleaseForRetry", "by Park"},
		"CreateLock": {"changed", "unchanged", "AlreadyExists"},
	}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, pick(t, []uint32{fsm.NewestFormat, fsm.NewestFormat, 7}, "format"))
		h.ids, h.generators, h.weighted = slices.Concat(lockIDs, processIDs[2:]), lockGenerators, weighted(lockGenerators)
		check := func(t *rapid.T) {
			h.checkState(t)
			h.checkLocks(t, pick(t, []int{8, 1, 2}, "page size"))
			h.checkTime(t)
			h.checkWorkCounts(t)
		}
		actions := h.treeActions([]int{4, 1, 8}, check, func(_, _ *model.State) {})
		delete(actions, "a bulk operation runs")
		actions["a lock becomes due"] = h.passToDeletion
		actions["a lock is deleted"] = func(t *rapid.T) {
			h.passToDeletion(t)
			h.settle(t)
		}
		t.Repeat(actions)
		h.check(t)
	})
}
