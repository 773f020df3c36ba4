package fsm_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

var (
	// readerIDs are the jobs with a journal. They are never continued, because the model does not
	// know what a continue keeps of one.
	readerIDs = []string{"p", "q"}
	treeIDs   = slices.Concat(processIDs, []string{"e", "f", "g"}, readerIDs)

	parentLinks = []*registry.ParentLink{{}, {Name: "n"}, {Life: 1, Depth: 9}, {}, {Cleanup: true}, nil, {Detached: true}}

	treeGenerators = []generator{
		{"spawn", 14, (*harness).spawnCall},
		{"claim next", 6, (*harness).claimNextCall},
		{"wait for children", 8, (*harness).childWaitCall},
		{"upkeep", 6, (*harness).upkeepCall},
		{"cancel", 6, (*harness).cancelCall},
		{"complete", 5, (*harness).completeCall},
		{"read a failure", 4, (*harness).readFailureCall},
		{"continue", 4, (*harness).continueCall},
		{"batch", 6, (*harness).batchCall},
		{"in a session", 4, (*harness).stampedCall},
		{"release for retry", 2, (*harness).retryCall},
		{"retention", 3, (*harness).retentionCall},
		{"prune", 2, (*harness).pruneCall},
		{"anything", 12, (*harness).anyCall},
	}
)

// such mostly draws a process that satisfies wanted, which gets nil for a free ID.
func (h *harness) such(t *rapid.T, id string, wanted func(*model.Process) bool) string {
	ids := slices.DeleteFunc(slices.Clone(h.ids), func(id string) bool { return !wanted(h.model.Processes[id]) })
	if len(ids) == 0 || rarely(t, "any process") {
		return id
	}
	return pick(t, ids, "fitting process")
}

func unfinished(p *model.Process) bool { return p != nil && p.State == registry.StateRunning }

// caused returns the processes that one has caused, in ascending order.
func (h *harness) caused(id string) (ids []string) {
	for _, r := range h.model.Do(model.ListProcesses{Filter: registry.ProcessListFilter{Status: registry.StatusAny, CausedBy: id}}).Records {
		ids = append(ids, r.ID)
	}
	return ids
}

// spawnCall draws a job, mostly a child. Before format 3 it has only a cause.
func (h *harness) spawnCall(t *rapid.T, id string) *call {
	r := registry.ProcessRegistration{
		ID: h.such(t, id, func(p *model.Process) bool { return p == nil }), Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)},
		Disposition: registry.Rerunnable, Identity: registry.ProcessIdentity{Kind: pick(t, []string{"mail", "external"}, "kind")},
		Policy: pick(t, policies, "policy"), LimitKeys: h.limitKeys(t),
	}
	if rarely(t, "delayed") {
		r.NotBefore = h.moment(t)
	}
	if slices.Contains(readerIDs, r.ID) {
		r.Identity.Kind, r.EventTypes = "reader", []registry.ProcessEventType{declare("work.step", registry.EventSemanticsSpec{})}
	}
	if h.model.MarksLocks && r.EventTypes == nil && rapid.Bool().Draw(t, "spared by a prune") {
		r.EventTypes = []registry.ProcessEventType{declare("work.step", registry.EventSemanticsSpec{})}
	}
	if h.model.HasTrees {
		r.Policy.CleanupMs = pick(t, []uint64{0, 3000, 0, 60_000, 1}, "cleanup")
	}
	if rarely(t, "a root") || !slices.ContainsFunc(slices.Collect(maps.Values(h.model.Processes)), unfinished) {
		h.maybeKeys(t, &r)
		return write(model.RegisterProcess{Registration: r})
	}
	r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: h.such(t, id, unfinished)}
	if h.model.HasTrees {
		r.Parent = pick(t, parentLinks, "link")
	}
	if r.Parent != nil && h.model.HasVersions && sometimes(t, "derived keys") {
		r.Parent = new(*r.Parent)
		r.Parent.KeyID, r.Parent.KeyEpoch = "spawn", 5
	}
	if r.Parent != nil && h.model.ProtectsCleanup && sometimes(t, "compensating") {
		r.Parent = new(*r.Parent)
		r.Parent.Compensating = true
	}
	h.maybeKeys(t, &r)
	return write(model.RegisterProcess{Registration: r})
}

func (h *harness) cancelCall(t *rapid.T, id string) *call {
	id, reason := h.such(t, id, unfinished), pick(t, []*string{nil, text("enough"), text(strings.Repeat("€", 100))}, "reason")
	request := registry.CancelRequest(id, reason)
	if h.model.HasTrees && sometimes(t, "forced") {
		request = registry.ForcedCancelRequest(id, reason)
	}
	return write(model.AppendEvent{ProcessID: id, Request: request})
}

// childWaitCall suspends a parent, or leases one so that a later call can.
func (h *harness) childWaitCall(t *rapid.T, id string) *call {
	isParent := func(p *model.Process) bool { return unfinished(p) && h.caused(p.Registration.ID) != nil }
	id = h.such(t, h.such(t, id, isParent), func(p *model.Process) bool { return isParent(p) && p.Lease.Held })
	p := h.model.Processes[id]
	if p == nil || !p.Lease.Held || !h.model.HasTrees {
		return write(model.ClaimProcessLease{ProcessID: id, Owner: owners[0], TTLMs: 10_000})
	}
	parking := registry.Parking{AfterSequence: uint64(len(p.Events)), Until: h.moment(t)}
	for range pick(t, []int{1, 1, 2}, "conditions") {
		ids := slices.DeleteFunc(h.caused(id), func(string) bool { return sometimes(t, "left out") })
		if len(ids) == 0 || rarely(t, "any process") {
			ids = slices.Compact(slices.Sorted(slices.Values(append(ids, pick(t, append([]string{"none"}, h.ids...), "awaited")))))
		}
		parking.Children = append(parking.Children, registry.ChildWait{ProcessIDs: ids, Any: sometimes(t, "any"), FailFast: sometimes(t, "fail fast")})
	}
	return write(model.Park{Completion: registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: p.Lease.Token}, Parking: parking})
}

// readFailureCall records that a child has failed, whether or not it has.
func (h *harness) readFailureCall(t *rapid.T, other string) *call {
	id := pick(t, readerIDs, "reader")
	child := pick(t, append(h.caused(id), other), "child")
	return write(model.AppendEvent{ProcessID: id, Request: registry.ProcessEventAppendRequest{
		EventType: "work.step", Replay: &registry.Replay{Key: "work.outcome:" + pick(t, stepPaths, "path")},
		Payload: registry.JSON(fmt.Sprintf(`{"kind":"failure","child":%q,"error":{"code":"c","message":"m"}}`, child)),
	}})
}

// bulkLog commits every command at once, and repeats in the model what a bulk operation has chosen.
type bulkLog struct {
	*batchLog
	h *harness
	t *rapid.T
	// lastContinued has the process that the operation continued last, by serial key.
	lastContinued map[string]*model.Process
}

func (l bulkLog) NowMs() uint64 { return l.h.stamp }

func (l bulkLog) Propose(_ context.Context, decide decide.Decision) (fsm.Result, error) {
	h := l.h
	command, err := decide(l.machine)
	if err != nil {
		return fsm.Result{}, err
	}
	result := h.commit(l.t, h.term, h.term, command).Results[0]
	h.model.Apply(model.Entry{Term: h.term, CommitTerm: h.term, StampMs: h.stamp})
	step, ok := command.Body.(*fsm.StepBulk)
	if !ok || result.LifeMismatch {
		return result, nil
	}
	for _, next := range step.Lives {
		a := h.model.Do(model.ContinueProcess{ProcessID: next.ProcessID, By: registry.Author{Unverified: true}})
		if a.Code != 0 {
			l.t.Fatalf("a bulk operation continued %s, which the model rejects as %v", next.ProcessID, a.Code)
		}
		a.Record.PastLives[len(a.Record.PastLives)-1].Bulk = step.ID // the model shares the list
		h.reach.seen("a bulk continue")
		l.checkOrder(step.ID, h.model.Processes[next.ProcessID])
	}
	for _, request := range step.Cancel {
		if isLock(h.model.Processes[request.ProcessID]) {
			l.t.Fatalf("a bulk operation cancels the lock %s", request.ProcessID)
		}
		if unfinished(h.model.Processes[request.ProcessID]) {
			h.model.Do(cancelOf(request))
			h.reach.seen("a bulk cancel")
		}
	}
	return result, nil
}

// checkOrder checks that the processes of a serial key rejoin its queue in their original order, which
// only a child may leave that goes before its pending parent.
func (l bulkLog) checkOrder(bulk uint64, p *model.Process) {
	var beforeParent bool
	if cause := p.Registration.Provenance.CausedBy; cause != nil {
		l.h.log.machine.Read(func(v fsm.View) { beforeParent = v.IsPending(bulk, cause.ProcessID) })
	}
	if beforeParent {
		return
	}
	last := l.lastContinued[p.SerialKey()]
	if p.SerialKey() != "" && last != nil && last.FirstLife > p.FirstLife {
		l.t.Fatalf("a bulk operation continued %s before %s, which was registered first", last.Registration.ID, p.Registration.ID)
	}
	l.lastContinued[p.SerialKey()] = p
}

func cancelOf(c fsm.AppendEvent) model.AppendEvent {
	return model.AppendEvent{ProcessID: c.ProcessID, Request: registry.ProcessEventAppendRequest{EventType: c.EventType, Payload: c.Payload, Replay: c.Replay}}
}

// runBulk runs a bulk operation as far as it gets, and stops it.
func (h *harness) runBulk(t *rapid.T) {
	ctx, leader := context.Background(), decide.NewRegistry(bulkLog{h.log, h, t, map[string]*model.Process{}}, registry.TierDurable, new(countingEntropy))
	bulk, err := leader.StartBulk(ctx, pick(t, []registry.BulkSpec{
		{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "mail"}},
		{Action: registry.BulkCancel, Filter: registry.ProcessListFilter{Kind: "mail"}},
		{Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "mail", Status: registry.StatusCancelled}},
	}, "operation"))
	for i := 0; i < 3 && err == nil; i++ {
		_, err = leader.RunBulks(ctx)
	}
	if err != nil {
		t.Fatal(err)
	}
	h.run(t, &fsm.SetBulkState{ID: bulk.ID, State: registry.BulkStopped})
}

// runTreeCalls makes the calls in one entry, except those that continue an attached child. The leader
// checks the parent before the log, so either outcome is right if the parent changes meanwhile.
func (h *harness) runTreeCalls(t *rapid.T, calls []*call) {
	var together, alone []*call
	for _, c := range calls {
		op := c.op
		if stamped, ok := op.(model.Stamped); ok {
			op = stamped.Op
		}
		if op, ok := op.(model.ContinueProcess); ok && h.model.Processes[op.ProcessID] != nil && h.model.Processes[op.ProcessID].IsAttached() {
			alone = append(alone, c)
		} else {
			together = append(together, c)
		}
	}
	h.runBatch(t, together)
	for _, c := range alone {
		h.runBatch(t, []*call{c})
	}
}

// settle lets the leader do its upkeep, which must come to an end: every entry of it cancels a
// level of children, or finishes or deletes a process.
func (h *harness) settle(t *rapid.T) {
	for range 4 * len(h.ids) {
		var dueMs uint64
		h.log.machine.Read(func(v fsm.View) { _, dueMs = v.NeedsTime() })
		if dueMs > 0 {
			return
		}
		h.runBatch(t, []*call{h.upkeepCall(t, "")})
	}
	t.Fatal("the leader's upkeep does not end")
}

// checkTrees compares the records, and what the leader has left to do.
func (h *harness) checkTrees(t *rapid.T) {
	h.checkState(t)
	all := registry.StatusAny
	for _, filter := range []registry.ProcessListFilter{{Status: all}, {Status: all, Roots: true}, {CausedBy: pick(t, h.ids, "cause")}} {
		listed(h, t, model.ListProcesses{Filter: filter}, 2, records, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
			return h.registry.ListProcesses(ctx, filter, page)
		})
	}
	var got []string
	h.log.machine.Read(func(v fsm.View) {
		for _, child := range v.ChildrenToCancel(len(h.ids)) {
			got = append(got, child.ProcessID)
		}
	})
	slices.Sort(got)
	if !slices.Equal(got, h.model.ChildrenToCancel()) {
		t.Fatalf("the leader would cancel %q, the model %q", got, h.model.ChildrenToCancel())
	}
	h.checkTime(t)
	h.checkRetention(t)
}

// countTrees counts what an entry has come to, given the state before it.
func (r *reach) countTrees(before, after *model.State) {
	count := r.seenIf
	ready := after.Ready(nil)
	count("a claim that must wait", len(ready) > 0 && after.StopsClaims(ready[0]))
	count("an orphan that finishes", len(after.Orphans()) > 0)
	for id, old := range before.Processes {
		p := after.Processes[id]
		count("a deleted child", p == nil && old.IsAttached())
		if p == nil {
			continue
		}
		ends, request := unfinished(old) && !unfinished(p), p.Runs.Cancellation
		count("a great-grandchild", p.IsAttached() && p.Registration.Parent.Depth > 2)
		count("a continued child", p.IsAttached() && p.Life > old.Life)
		count("a canceled child", old.Runs.Cancellation == nil && request != nil && request.ByParent)
		count("a forced child", ends && request != nil && request.ByParent && request.Forced)
		count("a compensating child that outlives its parent", p.Compensates() && !after.StopsClaims(p) && request == nil && !unfinished(after.Parent(p)))
		count("a cleanup", old.CleanupEndMs == 0 && p.CleanupEndMs > 0)
		count("a cleanup that runs out", ends && strings.HasSuffix(p.Output.Message, "(cleanup did not finish)"))
		count("a failure that is read", !old.Runs.FailureRead && p.Runs.FailureRead)
		count("a wait that ends", old.Runs.Parked != nil && old.Runs.Parked.Children != nil && p.Runs.Parked == nil && p.Revision == old.Revision)
	}
}

// restartLeader replaces the leader with one that is restored from a snapshot.
func (h *harness) restartLeader(t *rapid.T) {
	h.log.machine = h.rebuild(t, saved{h.log.machine.Snapshot(), len(h.records)})
	h.takeover(t, h.term+1)
}

// treeActions returns the actions of a test with trees. A write has one of the given numbers of
// entries, and calls check and count after each.
func (h *harness) treeActions(entries []int, check func(*rapid.T), count func(before, after *model.State)) map[string]func(*rapid.T) {
	write := func(t *rapid.T) {
		for range pick(t, entries, "entries") {
			before := h.model.Clone()
			if sometimes(t, "time passes") {
				h.tick(t)
			}
			h.runTreeCalls(t, h.drawBatch(t))
			check(t)
			count(before, h.model)
		}
	}
	return map[string]func(*rapid.T){
		"write": write, "write again": write, "write more": write, "write on": write,
		"the leader catches up":               h.settle,
		"a bulk operation runs":               h.runBulk,
		"a new leader starts from a snapshot": h.restartLeader,
		"":                                    check,
	}
}

// TestTreesAgreeWithTheModel grows, cancels and deletes trees among all other calls. The leader's
// upkeep is one of the random calls, so it is often late.
// Covers G15.
func TestTreesAgreeWithTheModel(t *testing.T) {
	slowtest.Mark(t)
	seen := newReach()
	seen.check(t, map[string][]string{
		"a": {
			"claim that must wait", "deleted child", "great-grandchild", "continued child", "canceled child", "forced child", "cleanup",
			"cleanup that runs out", "failure that is read", "wait that ends", "bulk cancel", "compensating child that outlives its parent",
		},
		"an": {"orphan that finishes"}, "Undone": {"RegisterProcess", "AppendEvent", "CompleteProcess", "Park"},
		"ContinueProcess": {"Busy"}, "AppendEvent": {"LifeEnded"},
	}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, pick(t, []uint32{fsm.NewestFormat, fsm.NewestFormat, fsm.NewestFormat, 2}, "format"))
		h.ids, h.generators, h.weighted = treeIDs, treeGenerators, weighted(treeGenerators)
		actions := h.treeActions([]int{8, 2, 16}, h.checkTrees, seen.countTrees)
		actions["the format is raised"] = func(t *rapid.T) { h.raiseFormat(t, fsm.NewestFormat) }
		t.Repeat(actions)
		h.settle(t)
		h.check(t)
	})
}
