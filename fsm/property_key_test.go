package fsm_test

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

// The three sorts of key share their names, because they must not match each other.
var (
	uniqueKeys   = []*registry.UniqueKey{{Key: "k"}, {Key: "k", UntilStarted: true}, {Key: "k"}, {Key: "l"}}
	debounceKeys = []*registry.DebounceKey{
		{Key: "k", PeriodMs: 2000, MaxWaitMs: 3000}, {Key: "k", PeriodMs: 1000}, {Key: "k", PeriodMs: 1}, {Key: "l", PeriodMs: 500, MaxWaitMs: 500},
	}
	serialKeys = []*registry.SerialKey{{Key: "k"}, {Key: "l"}, {Key: "m"}}

	keyIDs = slices.Concat(processIDs, []string{"e", "f", "g", "h", "i", "j", "k", "l"})

	keyGenerators = []generator{
		{"submit", 14, (*harness).submitCall},
		{"claim next", 6, (*harness).claimNextCall},
		{"spawn", 12, (*harness).serialChildCall},
		{"move a serial queue", 10, (*harness).serialHolderCall},
		{"continue", 4, (*harness).continueCall},
		{"continue a duplicate", 5, (*harness).duplicateCall},
		{"batch", 6, (*harness).batchCall},
		{"start", 7, (*harness).ownerBoundCall},
		{"upkeep", 4, (*harness).upkeepCall},
		{"cancel", 5, (*harness).cancelCall},
		{"in a session", 5, (*harness).stampedCall},
		{"claim", 3, (*harness).claimCall},
		{"reclaim", 2, (*harness).reclaimCall},
		{"set policy", 3, (*harness).policyCall},
		{"release for retry", 2, (*harness).retryCall},
		{"retention", 2, (*harness).retentionCall},
		{"limit", 2, (*harness).limitCall},
		{"anything", 8, (*harness).anyCall},
	}
)

// maybeKeys sometimes gives a registration keys. Tests of other features need most of their
// registrations to create a process that can run.
func (h *harness) maybeKeys(t *rapid.T, r *registry.ProcessRegistration) {
	if h.position().Format >= 3 && sometimes(t, "keys") {
		drawKeys(t, r)
	}
}

// drawKeys gives a registration at least one key, and keeps it valid.
func drawKeys(t *rapid.T, r *registry.ProcessRegistration) {
	switch sort := pick(t, []string{"unique", "debounce", "serial"}, "sort of key"); {
	case r.Parent != nil:
	case sort == "unique":
		r.Unique = pick(t, uniqueKeys, "unique key")
	case sort == "debounce":
		r.Debounce = pick(t, debounceKeys, "debounce key")
		if r.Policy.TotalMs > 0 {
			r.Policy.TotalMs = max(r.Policy.TotalMs, cmp.Or(r.Debounce.MaxWaitMs, 10*r.Debounce.PeriodMs)+1)
		}
	}
	if r.Unique == nil && r.Debounce == nil || sometimes(t, "serial too") {
		r.Serial = pick(t, serialKeys, "serial key")
	}
}

// keyedJob draws a job without its keys. Its ID is mostly free, and so may be one that was merged.
func (h *harness) keyedJob(t *rapid.T, id string) registry.ProcessRegistration {
	r := registry.ProcessRegistration{
		ID: h.such(t, id, func(p *model.Process) bool { return p == nil }), Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: "mail"}, Policy: pick(t, policies, "policy"),
	}
	if sometimes(t, "other input") {
		r.Input = registry.ProcessInput{Kind: registry.InputEngine, Engine: "e", Payload: registry.JSON(`2`)}
		r.EnvRef, r.Identity.Label = text("env"), text("label")
	}
	if rarely(t, "other kind") {
		r.Identity.Kind = "external"
	}
	if sometimes(t, "owner-bound") {
		r.Disposition = registry.OwnerBound
	}
	if sometimes(t, "delay and limits") {
		r.NotBefore, r.LimitKeys = h.moment(t), h.limitKeys(t)
	}
	r.Policy.CleanupMs = pick(t, []uint64{0, 0, 3000}, "cleanup")
	return r
}

// makeRoom mostly draws a call that helps to free an ID if few are free, and otherwise returns nil.
func (h *harness) makeRoom(t *rapid.T, id string) *call {
	switch {
	case len(h.model.Processes) < len(h.ids)-2 || rarely(t, "crowded"):
		return nil
	case len(h.ended()) > 1 && rapid.Bool().Draw(t, "prune"):
		return h.pruneAll()
	}
	return h.cancelCall(t, id)
}

func (h *harness) submitCall(t *rapid.T, id string) *call {
	if c := h.makeRoom(t, id); c != nil {
		return c
	}
	r := h.keyedJob(t, id)
	drawKeys(t, &r)
	if rapid.Bool().Draw(t, "cause") {
		r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: h.such(t, id, unfinished)}
	}
	return write(model.RegisterProcess{Registration: r})
}

// serialChildCall mostly draws a child with a serial key, below a process that has one too. If it
// can, it often gives the child a key that waits for its parent's.
func (h *harness) serialChildCall(t *rapid.T, id string) *call {
	if c := h.makeRoom(t, id); c != nil {
		return c
	}
	r := h.keyedJob(t, id)
	parent := h.such(t, id, func(p *model.Process) bool { return unfinished(p) && (p.SerialKey() != "" || p.AncestorKey != "") })
	if rapid.Bool().Draw(t, "a parent whose key is awaited") {
		parent = h.such(t, parent, func(p *model.Process) bool {
			return unfinished(p) && p.SerialKey() != "" &&
				slices.ContainsFunc(h.model.SerialQueue(p.SerialKey()), func(other *model.Process) bool { return other.AncestorKey != "" })
		})
	}
	if !rarely(t, "no key") {
		r.Serial = pick(t, serialKeys, "serial key")
	}
	if p := h.model.Processes[parent]; p != nil && p.SerialKey() != "" {
		for _, other := range h.model.SerialQueue(p.SerialKey()) {
			if other.AncestorKey != "" && !rarely(t, "no cycle") {
				r.Serial = &registry.SerialKey{Key: other.AncestorKey}
			}
		}
	}
	r.Provenance.CausedBy, r.Parent = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}, pick(t, parentLinks, "link")
	if rapid.Bool().Draw(t, "with a spawn entry") {
		return spawnBatch(r)
	}
	return write(model.RegisterProcess{Registration: r})
}

// spawnBatch registers a child after its spawn entry. The model cannot continue a job with a journal,
// so the entry goes to a job that no other call is drawn for.
func spawnBatch(child registry.ProcessRegistration) *call {
	spawner := job("spawner")
	spawner.Disposition = registry.ExternallyOwned
	entry := stepEntry(spawner.ID, "work.start:"+child.ID, fmt.Sprintf(`{"kind":"spawn","child":%q}`, child.ID))
	return batchOf(model.RegisterProcess{Registration: spawner}, entry, model.RegisterProcess{Registration: child})
}

// serialHolderCall takes the first process of a serial queue one step closer to leaving it, mostly
// by being pruned under its lease. At times it tries to lease the last process instead.
func (h *harness) serialHolderCall(t *rapid.T, id string) *call {
	queue := h.model.SerialQueue(pick(t, serialKeys, "serial key").Key)
	if len(queue) == 0 {
		return h.submitCall(t, id)
	}
	if last := queue[len(queue)-1]; len(queue) > 1 && rarely(t, "jump the queue") {
		observed := registry.ProcessLease{ProcessID: last.Registration.ID, Owner: owners[1]}
		return write(model.ReclaimProcessLease{ProcessID: observed.ProcessID, Owner: owners[2], Observed: observed, Verdict: registry.VerdictDead, TTLMs: 1000})
	}
	p := queue[0]
	switch id := p.Registration.ID; {
	case !unfinished(p) && sometimes(t, "release"):
		return write(model.CompleteProcessLease{Completion: registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: p.Lease.Token}})
	case !unfinished(p):
		return h.pruneAll()
	case !p.Lease.Held || p.Lease.Over:
		return write(model.ClaimProcessLease{ProcessID: id, Owner: owners[1], TTLMs: pick(t, []uint64{5000, 10_000}, "ttl")})
	default:
		return write(model.AppendEvent{ProcessID: id, Request: registry.ForcedCancelRequest(id, nil)})
	}
}

// duplicateCall makes the next step toward continuing a process whose unique key another has taken.
func (h *harness) duplicateCall(t *rapid.T, id string) *call {
	r := h.keyedJob(t, id)
	r.Unique = uniqueKeys[0]
	holder := h.model.Holder(r)
	if holder == nil {
		return write(model.RegisterProcess{Registration: r})
	}
	for _, id := range h.ended() {
		if h.model.IsDuplicate(h.model.Processes[id]) {
			return continueCall(id, registry.Continuation{IncludeOnce: true})
		}
	}
	return write(model.AppendEvent{ProcessID: holder.Registration.ID, Request: registry.CancelRequest(holder.Registration.ID, nil)})
}

// ownerBoundCall starts an owner-bound process with a key, and then gives it a short lease.
func (h *harness) ownerBoundCall(t *rapid.T, id string) *call {
	id = h.such(t, id, func(p *model.Process) bool {
		return unfinished(p) && p.Registration.Disposition == registry.OwnerBound && (p.Registration.Serial != nil || p.Registration.Unique != nil)
	})
	if p := h.model.Processes[id]; p != nil && p.FirstStarted != nil {
		return write(model.ClaimProcessLease{ProcessID: id, Owner: owners[1], TTLMs: pick(t, []uint64{1, 0, 2000}, "ttl")})
	}
	return h.startCall(t, id)
}

// checkKeys compares the reads in which keys show.
func (h *harness) checkKeys(t *rapid.T) {
	h.checkWorkCounts(t)
	h.checkRetention(t)
	for _, filter := range []registry.ProcessListFilter{{Status: registry.StatusAny}, {Stuck: true}} {
		listed(h, t, model.ListProcesses{Filter: filter}, 100, records, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return h.registry.ListProcesses(ctx, filter, page)
		})
	}
}

// countRegistration counts what the keys of a registration have led to.
func (r *reach) countRegistration(before, after *model.State, job registry.ProcessRegistration, a model.Answer) {
	if a.Code == registry.CodeInvalidArgument {
		direct := before.Processes[a.Fields.ProcessID].SerialKey() == job.Serial.Key
		r.seenIf("a deadlock with an ancestor", direct)
		r.seenIf("a deadlock through another key", !direct)
	}
	r.seenIf("a merged ID with another hash", a.Code == registry.CodeAlreadyExists && before.Processes[job.ID] == nil)
	if a.Code != 0 || a.Record.ID == job.ID {
		return
	}
	old, holder := before.Processes[a.Record.ID], after.Processes[a.Record.ID]
	merged := len(holder.Merged) > len(old.Merged)
	r.seenIf("a merge under a unique key", merged && job.Unique != nil)
	r.seenIf("a merge under a debounce key", merged && job.Debounce != nil)
	r.seenIf("a merge that extends a delay", holder.NotBeforeMs > old.NotBeforeMs)
	r.seenIf("a repeat of a merged ID", !merged)
	r.seenIf("a repeat after the holder has finished", !merged && !unfinished(holder))
}

// countKeys counts what has happened to the keys between two states.
func (r *reach) countKeys(before, after *model.State) {
	for _, key := range serialKeys {
		old, queue := before.SerialQueue(key.Key), after.SerialQueue(key.Key)
		if len(old) > 1 && len(queue) > 0 && queue[0].Life == old[1].Life {
			r.seenIf("a key that passes on from a pruned lease", before.Life(old[0].Registration.ID) != old[0].Life)
		}
		if len(queue) > 1 {
			last := queue[len(queue)-1]
			r.seenIf("a new generation behind a younger process", last.Life > before.Revision && last.FirstLife < queue[0].FirstLife)
		}
	}
	for _, p := range after.Processes {
		r.seenIf("a child that fails in a cycle", p.Output != nil && p.Output.Code == registry.FailureSerialDeadlock)
		r.seenIf("a finished holder that is relied on", !unfinished(p) && after.IsReliedOn(p))
	}
	for id, old := range before.Processes {
		if p := after.Processes[id]; p != nil && unfinished(old) && p.State == registry.StateAbandoned {
			evidence := p.Output.Evidence
			r.seenIf("a lost process that is abandoned", evidence != nil && evidence.Writer == registry.WriterSweep && evidence.Owner != nil)
		}
	}
}

// TestKeysAgreeWithTheModel mixes unique, debounce and serial keys with trees, repairs, retention
// and all other calls. It has few keys, so that most registrations find theirs taken.
// Covers G16.
func TestKeysAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{
		"a": {
			"merge under a unique key", "merge under a debounce key", "merge that extends a delay", "repeat of a merged ID",
			"repeat after the holder has finished", "merged ID with another hash", "deadlock with an ancestor", "deadlock through another key",
			"key that passes on from a pruned lease", "new generation behind a younger process", "lost process that is abandoned", "bulk continue",
			"child that fails in a cycle", "finished holder that is relied on",
		},
		"ClaimProcessLease": {"Busy"}, "ReclaimProcessLease": {"Busy"}, "ContinueProcess": {"AlreadyExists"}, "Undone": {"RegisterProcess"},
	}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		h.ids, h.generators, h.weighted = keyIDs, keyGenerators, weighted(keyGenerators)
		actions := h.treeActions([]int{3, 2, 6}, h.checkKeys, seen.countKeys)
		actions[""] = h.checkTrees
		actions["an hour passes"] = func(t *rapid.T) {
			before := h.model.Clone()
			h.stamp += 3_600_001
			h.passLeaseTime(t, pick(t, []uint64{4000, 10_000}, "lease time"))
			h.checkKeys(t)
			seen.countKeys(before, h.model)
		}
		actions["the leader catches up"] = func(t *rapid.T) {
			before := h.model.Clone()
			h.settle(t)
			seen.countKeys(before, h.model)
		}
		t.Repeat(actions)
		h.settle(t)
		h.check(t)
	})
}

// TestEarlierLeaseDoesNotMakeAProcessLost pins a case that random calls reach too rarely: a new
// generation inherits the fencing token of the previous one, but has not been leased itself.
func TestEarlierLeaseDoesNotMakeAProcessLost(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		h := newHarness(t, newReach())
		h.raiseFormat(t, fsm.NewestFormat)
		const id = "job"
		claim := model.ClaimProcessLease{ProcessID: id, Owner: owners[0]}
		for _, c := range []*call{
			write(model.RegisterProcess{Registration: registry.ProcessRegistration{
				ID: id, Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
				Disposition: registry.OwnerBound, Identity: registry.ProcessIdentity{Kind: "mail"}, Serial: serialKeys[0],
			}}),
			write(claim),
			write(model.AppendEvent{ProcessID: id, Request: registry.CancelRequest(id, nil)}),
			continueCall(id, registry.Continuation{IncludeOnce: true}),
			write(model.RecordFirstStarted{ProcessID: id, Started: registry.ProcessStarted{Owner: owners[0]}}),
			write(claim),
		} {
			h.runBatch(t, []*call{c})
			h.checkKeys(t)
		}
	})
}
