package fsm_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

func tokens(value uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: value}} }

func centsAndTokens(cents, value uint64) []registry.Amount {
	return append([]registry.Amount{{Unit: "cents", Value: cents}}, tokens(value)...)
}

func tokenRate(amount, perMs uint64) *registry.UnitRates {
	return &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: amount, PerMs: perMs}}}
}

var (
	permitJobIDs = []string{"a", "b", "c", "d", "e", "f"}
	// permitPaths lie inside each other, or only look as if they did. Those that end in pay run at most once.
	permitPaths   = []string{"x", "x/1", "y", "x/2", "z", "pay", "x/1/i", "x1", "x/pay", "y/1"}
	permitKeys    = [][]string{{"api"}, {"db"}, {"api", "db"}, nil, {"api"}, {"db", "api"}, {"t/1", "api"}, {"t/2", "api"}, {"t/1"}}
	permitAmounts = [][]registry.Amount{tokens(4), nil, tokens(1), centsAndTokens(2, 3), tokens(9), {{Unit: "cents", Value: 3}}, tokens(0), tokens(14)}
	permitBudgets = []*registry.Budget{
		nil, {Amounts: tokens(20)}, {Amounts: centsAndTokens(6, 40)}, nil, {Amounts: tokens(10), Wait: true}, {Amounts: centsAndTokens(4, 12), Wait: true},
	}
	permitTargets = []registry.LimitTarget{{Key: "api"}, {Key: "db"}, {Key: "api"}, {Key: "t/", Each: true}, {Key: "t/1"}}
	permitLimits  = []registry.Limit{
		{Running: new(uint64(1))}, {Running: new(uint64(2))}, {UnitRates: tokenRate(10, 4000)}, {Starts: 2, PerMs: 3000},
		{Running: new(uint64(3)), Starts: 5, PerMs: 3000, UnitRates: tokenRate(20, 4000)}, {UnitRates: new(registry.UnitRates)},
		{UnitRates: tokenRate(5, 1000)}, {Running: new(uint64(0))},
	}
	permitLinks = []*registry.ParentLink{{}, {Detached: true}, {}, {Cleanup: true}, {Compensating: true}}

	succeeded = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}
	failed    = registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassTimeout, Code: "c", Message: "m"}
)

// permitChaos makes random calls, also those that only a slow network or a crash would cause.
type permitChaos struct {
	*permitWorld
	// sent has the requests of each lease by fencing token, and open those that no entry has settled.
	sent, open map[uint64][]openRequest
	// steps has the last request at each path, which the next one mostly resembles.
	steps map[model.StepID]registry.PermitRequest
	// budgetsFirst marks a case in which steps mostly wait for budgets, and often inside each other. In the
	// others, a limit key usually blocks them before a budget does.
	budgetsFirst bool
}

type openRequest struct {
	registry.PermitRequest
	status registry.PermitStatus
}

// on calls do with a job that is wanted, if there is one.
func (c *permitChaos) on(wanted func(*permitJob) bool, do func(*permitJob)) func() {
	return func() {
		if jobs := slices.DeleteFunc(c.sortedJobs(), func(j *permitJob) bool { return !wanted(j) }); len(jobs) > 0 {
			do(jobs[rapid.IntRange(0, len(jobs)-1).Draw(c.T, "job")])
		}
	}
}

func anyJob(*permitJob) bool       { return true }
func isWorking(j *permitJob) bool  { return j.live && j.unfinished() }
func hasLease(j *permitJob) bool   { return j.lease.LeaseToken != "" }
func canSuspend(j *permitJob) bool { return isWorking(j) && j.Disposition == registry.Rerunnable }

func (c *permitChaos) submit() {
	free := slices.DeleteFunc(slices.Clone(permitJobIDs), func(id string) bool { return c.jobs[id] != nil })
	if len(free) == 0 {
		return
	}
	r := jobOf(free[0])
	r.Budget, r.Policy.CleanupMs = pick(c.T, permitBudgets, "budget"), pick(c.T, []uint64{60_000, 0}, "cleanup")
	if sometimes(c.T, "job keys") {
		r.LimitKeys = pick(c.T, permitKeys, "keys")
	}
	if rarely(c.T, "at most once") {
		r.Disposition = registry.OwnerBound
	}
	if c.budgetsFirst {
		r.Budget = &registry.Budget{Amounts: tokens(pick(c.T, []uint64{12, 20, 16}, "total")), Wait: !rarely(c.T, "denies")}
		if sometimes(c.T, "at most once") {
			r.Disposition = registry.OwnerBound
		}
	}
	if rapid.Bool().Draw(c.T, "child") {
		c.on((*permitJob).unfinished, func(parent *permitJob) {
			r.Provenance.CausedBy, r.Parent = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent.ID}, pick(c.T, permitLinks, "link")
		})()
	}
	c.register(r)
}

func (c *permitChaos) ttlMs() uint64 { return pick(c.T, []uint64{30_000, 3000, 30_000, 8000}, "ttl") }

// takeLease claims a job by its ID, which ignores its limits, or takes it from a holder that has died.
func (c *permitChaos) takeLease(j *permitJob) {
	owner := registry.LeaseOwnerIdentity{OwnerID: "other", IncarnationID: fmt.Sprint(c.index), Liveness: onHost("h", "b", 7)}
	var outcome registry.ProcessLeaseClaimOutcome
	var err error
	if j.live {
		c.reach.seen("a reclaim")
		outcome, err = c.registry.ReclaimProcessLease(c.ctx, j.ID, owner, j.lease, registry.VerdictDead, c.ttlMs())
	} else {
		outcome, err = c.registry.ClaimProcessLease(c.ctx, j.ID, owner, c.ttlMs())
	}
	c.must(err)
	c.beginLease(j, *outcome.Acquired, false)
	c.follow()
}

// entriesOf returns the journal of a job.
func (c *permitChaos) entriesOf(j *permitJob) (entries []*journal.Entry) {
	for _, event := range collected(c.T, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return c.registry.EventsAfter(ctx, j.ID, 0, page)
	}) {
		if entry := journal.Parse(&event); entry != nil {
			entries = append(entries, entry)
		}
	}
	return entries
}

func (c *permitChaos) hasOutcome(j *permitJob, path string) bool {
	return slices.ContainsFunc(c.entriesOf(j), func(e *journal.Entry) bool {
		return e.Path == journal.Path(path) && (e.Kind == journal.KindResult || e.Kind == journal.KindFailure)
	})
}

// newRequest draws the next run of a step.
func (c *permitChaos) newRequest(j *permitJob, path string) registry.PermitRequest {
	step := model.StepID{ProcessID: j.ID, Path: path}
	r, known := c.steps[step]
	if !known || rarely(c.T, "changed step") {
		r = registry.PermitRequest{
			Path: path, LimitKeys: pick(c.T, permitKeys, "keys"), Estimate: pick(c.T, permitAmounts, "estimate"),
			Once: strings.HasSuffix(path, "pay"), Cleanup: sometimes(c.T, "cleanup"),
		}
		if c.budgetsFirst && !sometimes(c.T, "any needs") {
			r.LimitKeys, r.Estimate = nil, tokens(pick(c.T, []uint64{7, 4, 10}, "tokens"))
		}
	}
	j.lastRun++
	r.Run, c.steps[step] = j.lastRun, r
	return r
}

func (c *permitChaos) send(j *permitJob, requests ...registry.PermitRequest) {
	if len(requests) == 0 {
		return
	}
	lease := j.lease.FencingToken
	for i, status := range c.acquire(j, requests...) {
		r := openRequest{requests[i], status}
		c.sent[lease] = append(c.sent[lease], r)
		c.open[lease] = slices.DeleteFunc(c.open[lease], func(other openRequest) bool { return other.Run == r.Run })
		if !status.Stale {
			c.open[lease] = append(c.open[lease], r)
		}
	}
}

// ask asks for new permits. Like a worker, it replays an at-most-once step that has an outcome.
func (c *permitChaos) ask(j *permitJob) {
	var requests []registry.PermitRequest
	for _, path := range rapid.SliceOfNDistinct(rapid.SampledFrom(permitPaths), 1, 3, rapid.ID).Draw(c.T, "paths") {
		if r := c.newRequest(j, path); !r.Once || !c.hasOutcome(j, path) {
			requests = append(requests, r)
		}
	}
	c.send(j, requests...)
}

// askInside asks for an outer step and then for one inside it.
func (c *permitChaos) askInside(j *permitJob) {
	inner := pick(c.T, []string{"x/1", "y/1", "x/1/i", "x/2"}, "inner path")
	c.send(j, c.newRequest(j, inner[:strings.LastIndex(inner, "/")]), c.newRequest(j, inner))
}

// askForWaiters asks for the steps that are held or dormant, under this lease or an earlier one.
func (c *permitChaos) askForWaiters(j *permitJob) {
	for _, path := range permitPaths {
		if standing := c.waiters[model.StepID{ProcessID: j.ID, Path: path}]; standing != model.Held && standing != model.Dormant {
			continue
		}
		open := c.open[j.lease.FencingToken]
		if i := slices.IndexFunc(open, func(r openRequest) bool { return r.Path == path && !r.status.Granted }); i >= 0 {
			c.send(j, open[i].PermitRequest)
		} else if r := c.newRequest(j, path); !r.Once || !c.hasOutcome(j, path) {
			c.send(j, r)
		}
	}
}

// repeat delivers any earlier request again. Unless the lease is live, it must be rejected.
func (c *permitChaos) repeat(j *permitJob) {
	sent := c.sent[j.lease.FencingToken]
	if len(sent) == 0 {
		return
	}
	r := pick(c.T, sent, "request").PermitRequest
	if isWorking(j) {
		c.send(j, r)
		return
	}
	_, err := c.registry.AcquirePermits(c.ctx, j.ID, *j.lease.Fence(), []registry.PermitRequest{r})
	if code := registry.CodeOf(err); code != registry.CodeFenced && code != registry.CodeLeaseExpired && code != registry.CodeTerminal {
		c.Fatalf("a request of %s, which has finished or lost its lease: %v", j.ID, err)
	}
	c.reach.seen("rejected as " + registry.CodeOf(err).String())
	c.follow()
}

// drawSettlement draws the end of an open request, or else usage without a permit.
func (c *permitChaos) drawSettlement(j *permitJob) (registry.ProcessEventAppendRequest, model.Settlement) {
	open := c.open[j.lease.FencingToken]
	if len(open) == 0 {
		s := model.Settlement{Path: "free", Usage: tokens(2)}
		return c.entryFor(journal.KindRetry, s, false), s
	}
	r := pick(c.T, open, "run")
	s := model.Settlement{Run: r.Run, Path: r.Path}
	if r.status.Code != "" {
		return c.entryFor(journal.KindFailure, s, r.status.Code == registry.FailureOutcomeUnknown), s
	}
	if !r.status.Granted || rarely(c.T, "unused") {
		s.Unused = true
		return c.entryFor(journal.KindReleased, s, false), s
	}
	s.Usage = r.Estimate
	if rapid.Bool().Draw(c.T, "other usage") {
		s.Usage = pick(c.T, permitAmounts, "usage")
	}
	kind := pick(c.T, []journal.Kind{journal.KindRetry, journal.KindResult, journal.KindReleased, journal.KindFailure}, "kind")
	if r.Once && kind == journal.KindRetry {
		kind = journal.KindFailure
	}
	s.Outcome = kind == journal.KindResult || kind == journal.KindFailure
	if (kind == journal.KindRetry || kind == journal.KindFailure) && rarely(c.T, "pause") {
		s.PauseKey, s.PauseMs = pick(c.T, []string{"api", "db", "t/1"}, "paused key"), pick(c.T, []uint64{1500, 100, 4000}, "pause")
	}
	return c.entryFor(kind, s, r.Once), s
}

func (c *permitChaos) close(j *permitJob, s model.Settlement) {
	c.reach.seenIf("a late entry", !j.live && s.Run > 0)
	c.reach.seenIf("a pause by a step", s.PauseMs > 0)
	c.open[j.lease.FencingToken] = slices.DeleteFunc(c.open[j.lease.FencingToken], func(r openRequest) bool { return r.Run == s.Run })
}

// record stores an entry, at times twice. A rejected one settles nothing.
func (c *permitChaos) record(j *permitJob) {
	entry, s := c.drawSettlement(j)
	if c.settle(j, entry, s) != nil {
		return
	}
	c.close(j, s)
	if sometimes(c.T, "repeated") {
		_, err := c.registry.AppendEvent(c.ctx, j.ID, entry, j.lease.Fence())
		c.must(err)
		c.follow()
	}
}

// batch stores an entry and ends the lease in one batch, which often rolls back.
func (c *permitChaos) batch(j *permitJob) {
	entry, s := c.drawSettlement(j)
	operations := []registry.Operation{operation.AppendEvent{ProcessID: j.ID, Request: entry, Fence: j.lease.Fence()}}
	end, finishes := model.LeaseReleased, rarely(c.T, "finishes")
	if finishes {
		operations = append(operations, operation.CompleteProcess{ProcessID: j.ID, Output: failed})
	}
	if !finishes && canSuspend(j) && rapid.Bool().Draw(c.T, "suspends") {
		end = model.LeaseSuspended
		operations = append(operations, operation.Park{Completion: j.completion(), Parking: forPermits})
	} else {
		operations = append(operations, operation.CompleteProcessLease{Completion: j.completion()})
	}
	if !sometimes(c.T, "commits") {
		child := jobOf("undone")
		child.Budget = &registry.Budget{Amounts: tokens(1)}
		child.Provenance.CausedBy, child.Parent = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: j.ID}, new(registry.ParentLink)
		operations = append(operations, operation.RegisterProcess{Registration: child}, operation.ClearProcessWait{ProcessID: "none"})
	}
	_, err := c.registry.Batch(c.ctx, operations)
	c.Logf("%s stores %s in a batch with %T: %v", j.ID, entry.Payload, operations[1], err)
	c.reach.seenIf("a batch that rolls back", err != nil)
	if err == nil {
		c.close(j, s)
		c.ledger.Settle(j.ID, s)
		c.endLease(j, end)
	}
	c.follow()
}

func (c *permitChaos) cancel(j *permitJob, forced bool) {
	c.Logf("%s is canceled, forced %v", j.ID, forced)
	request := registry.CancelRequest(j.ID, nil)
	if forced {
		request = registry.ForcedCancelRequest(j.ID, nil)
	}
	_, err := c.registry.AppendEvent(c.ctx, j.ID, request, nil)
	c.must(err)
	c.follow()
}

// resume continues or restarts a job, which the registry may reject.
func (c *permitChaos) resume(j *permitJob) {
	how := registry.Continuation{Restart: rapid.Bool().Draw(c.T, "restart"), IncludeOnce: sometimes(c.T, "include once")}
	hasOnce := slices.ContainsFunc(c.entriesOf(j), func(e *journal.Entry) bool { return e.Once })
	_, err := c.registry.ContinueProcess(c.ctx, j.ID, how)
	c.Logf("%s is continued with %+v: %v", j.ID, how, err)
	if err == nil {
		if hasOnce && how.Restart && !how.IncludeOnce {
			c.Fatalf("the restart of %s has discarded an at-most-once step", j.ID)
		}
		c.reach.seen("a continue")
		c.ledger.Continue(j.ID, how.IncludeOnce)
	}
	c.follow()
}

func (c *permitChaos) raise(j *permitJob) {
	add, requestID := pick(c.T, [][]registry.Amount{tokens(7), centsAndTokens(3, 2)}, "amounts"), pick(c.T, []string{"1", "2", "3", "4", "5"}, "request ID")
	err := c.registry.RaiseBudget(c.ctx, j.ID, add, fmt.Sprint(j.ID, add, requestID))
	c.Logf("the budget of %s is raised by %v as %s: %v", j.ID, add, requestID, err)
	if want := c.ledger.RaiseBudget(j.ID, add, fmt.Sprint(j.ID, add, requestID)); want != (err == nil) {
		c.Fatalf("RaiseBudget: %v, want success %v", err, want)
	}
	c.follow()
}

func (c *permitChaos) changeLimit() {
	target, reason := pick(c.T, permitTargets, "target"), "outage"
	switch {
	case rarely(c.T, "pause"):
		c.Logf("%+v is paused", target)
		c.must(c.registry.PauseLimit(c.ctx, target, reason))
		c.ledger.ChangeLimit(model.PauseLimit{Target: target, Reason: &reason})
	case sometimes(c.T, "resume"):
		c.Logf("%+v is resumed", target)
		c.must(c.registry.ResumeLimit(c.ctx, target))
		c.ledger.ChangeLimit(model.PauseLimit{Target: target})
	case rarely(c.T, "remove"):
		c.Logf("the limit of %+v is removed", target)
		c.must(c.registry.RemoveLimit(c.ctx, target))
		c.ledger.ChangeLimit(model.SetLimit{Target: target})
	default:
		c.setLimit(target, pick(c.T, permitLimits, "limit"))
	}
	c.follow()
}

// actions has each action as often as it should be drawn.
func (c *permitChaos) actions() (actions []func()) {
	add := func(weight int, action func()) { actions = append(actions, slices.Repeat([]func(){action}, weight)...) }
	unfinished := (*permitJob).unfinished
	add(14, c.on(isWorking, c.ask))
	if c.budgetsFirst {
		add(10, c.on(isWorking, c.askInside))
		add(6, c.on(anyJob, c.raise))
	}
	add(8, c.on(isWorking, c.askForWaiters))
	add(4, c.on(hasLease, c.repeat))
	add(12, c.on(isWorking, c.record))
	add(3, c.on(hasLease, c.record))
	add(4, c.on(isWorking, c.batch))
	add(4, c.on(canSuspend, c.suspend))
	add(1, c.on(hasLease, c.release))
	add(10, func() { c.claimNext(c.ttlMs()) })
	add(1, c.on(func(j *permitJob) bool { return j.unfinished() && j.Runs.Parked == nil }, c.takeLease))
	add(4, c.submit)
	add(1, c.on(unfinished, func(j *permitJob) { c.finish(j, pick(c.T, []registry.ProcessAwaitOutput{failed, succeeded}, "output")) }))
	add(1, c.on(unfinished, func(j *permitJob) { c.cancel(j, sometimes(c.T, "forced")) }))
	add(3, c.on(func(j *permitJob) bool { return !j.unfinished() }, c.resume))
	add(1, c.prune)
	add(1, c.upkeep)
	add(2, c.on(anyJob, c.raise))
	add(3, c.changeLimit)
	add(10, func() { c.pass(pick(c.T, []uint64{2000, 1000, 1, 500, 999, 2000}, "ms")) })
	add(2, func() { c.restore(rapid.IntRange(0, 1).Draw(c.T, "replica")) })
	add(1, func() {
		c.stamp += 5000
		c.takeover()
		c.follow()
	})
	return actions
}

// drain lets all leases expire and all holds lapse, and then deletes every job. Nothing may be left.
func (c *permitChaos) drain() {
	inUse := func() bool {
		return slices.ContainsFunc(c.sortedJobs(), func(j *permitJob) bool { return j.live }) || slices.Contains(slices.Collect(maps.Values(c.waiters)), model.Held)
	}
	for inUse() {
		c.pass(2000)
	}
	c.check()
	for _, j := range c.sortedJobs() {
		if c.jobs[j.ID] != nil && j.unfinished() {
			c.finish(j, failed)
		}
	}
	c.prune()
	for c.needsTime() {
		c.pass(2000)
	}
	c.check()
	if len(c.jobs) > 0 {
		c.Fatalf("%d jobs were not deleted", len(c.jobs))
	}
	c.must(errors.Join(c.replicas[0].CheckNoPermits(), c.replicas[1].CheckNoPermits()))
}

// TestPermits_AgreeWithModel makes random calls, and has the ledger check every grant, hold and charge.
// Covers G21.
func TestPermits_AgreeWithModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{
		"a": {
			"grant", "stale request", "late entry", "pause by a step", "batch that rolls back", "continue", "reclaim", "live lease that is pruned",
			"job that a permit wakes", "waiter that is held after it was waiting", "waiter that is dormant after it was held",
		},
		"denied as":   {registry.FailureBudgetExhausted, registry.FailureEstimateTooLarge, registry.FailureOutcomeUnknown},
		"rejected as": {"Fenced", "LeaseExpired"},
	}, func(t *rapid.T) {
		c := &permitChaos{
			permitWorld: newPermitWorld(t, seen), sent: map[uint64][]openRequest{}, open: map[uint64][]openRequest{},
			steps: map[model.StepID]registry.PermitRequest{}, budgetsFirst: sometimes(t, "budgets first"),
		}
		c.setLimit(registry.LimitTarget{Key: "api"}, pick(t, permitLimits, "limit"))
		c.setLimit(registry.LimitTarget{Key: "db"}, pick(t, permitLimits, "limit"))
		for range 3 {
			c.submit()
			c.claimNext(c.ttlMs())
		}
		actions := c.actions()
		t.Repeat(map[string]func(*rapid.T){
			"calls": func(t *rapid.T) {
				for range pick(t, []int{1, 4, 8, 16}, "calls") {
					// rapid prefers small numbers, which the remainder evens out.
					actions[rapid.Uint32().Draw(t, "action")*2654435761>>8%uint32(len(actions))]()
				}
			},
			"": func(*rapid.T) { c.check() },
		})
		c.drain()
	})
}

// A budget's exhaustion does not review the queues of keys, but a batch that touches the key does, even
// if the batch then rolls back.
func TestPermits_RolledBackBatchDeniesAWaiterWithoutBudget(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newPermitWorld(t, newReach())
		w.setLimit(registry.LimitTarget{Key: "api"}, registry.Limit{Running: new(uint64(1))})
		holder, spender := jobOf("holder"), jobOf("spender")
		holder.LimitKeys, spender.Budget = api, &registry.Budget{Amounts: tokens(2)}
		w.register(holder)
		w.register(spender)
		holding, spending := w.claimNext(60_000), w.claimNext(60_000)
		w.acquire(spending, registry.PermitRequest{Path: "x", Run: 1, LimitKeys: api, Estimate: tokens(1)})
		usage := model.Settlement{Path: "free", Usage: tokens(2)}
		w.must(w.settle(spending, w.entryFor(journal.KindRetry, usage, false), usage))

		_, err := w.registry.Batch(w.ctx, []registry.Operation{
			operation.CompleteProcessLease{Completion: holding.completion()},
			operation.ClearProcessWait{ProcessID: "none"},
		})
		if err == nil {
			t.Fatal("the batch was applied")
		}
		w.follow()
		if standing := w.waiters[model.StepID{ProcessID: "spender", Path: "x"}]; standing != model.Dormant {
			t.Errorf("the waiter is %s", standing)
		}
		w.check()
	})
}
