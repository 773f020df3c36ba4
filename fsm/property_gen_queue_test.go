package fsm_test

import (
	"context"

	"pgregory.net/rapid"

	"github.com/holdfast-registry/holdfast/decide"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/model"
	"github.com/holdfast-registry/holdfast/registry"
)

var claimKinds = [][]string{nil, {"mail"}, {"external"}, {"mail", "external"}, {"none"}}

func (h *harness) claimNextCall(t *rapid.T, _ string) *call {
	op := model.ClaimNext{
		Owner: pick(t, owners, "owner"), TTLMs: max(1, pick(t, ttls, "ttl")),
		Limit: pick(t, []int{1, 2, 100}, "limit"), Kinds: pick(t, claimKinds, "kinds"), Start: h.position().Format >= 2 && rapid.Bool().Draw(t, "start"),
	}
	if h.position().Format >= 3 {
		op.Prefetch = pick(t, []int{0, 0, 0, op.Limit - 1, op.Limit}, "prefetch")
	}
	return claimNextCall(h.withHandlers(t, op))
}

// withHandlers draws what the worker behind a claim can run. Any format accepts what it draws.
func (h *harness) withHandlers(t *rapid.T, op model.ClaimNext) model.ClaimNext {
	op.DerivesKeys = !rarely(t, "an older worker")
	op.IsolateCrashes = op.DerivesKeys
	if h.position().Format >= 8 {
		op.Language = pick(t, []string{"", "go", "go", "python"}, "language of plain handlers")
	}
	for _, kind := range op.Kinds {
		if version := pick(t, []uint32{0, 2, 1, 2}, "version"); version > 0 && h.model.HasVersions {
			op.HandlerVersions = append(op.HandlerVersions, registry.HandlerVersion{Kind: kind, Version: version})
		}
		if h.model.HasWorkflows && sometimes(t, "a workflow") {
			op.Workflows = append(op.Workflows, registry.WorkflowHandler{
				Kind: kind, Language: pick(t, []string{"python", "python", "go"}, "language"),
				Version: pick(t, []uint32{1, 2}, "workflow version"), AlsoPlain: rapid.Bool().Draw(t, "also plain"),
			})
		}
	}
	return op
}

// claimants returns a claim for each list of kinds, by an older worker, a newer one, one with workflows,
// and one with a language.
func claimants() (claims []model.ClaimNext) {
	for _, kinds := range claimKinds {
		newer := model.ClaimNext{Kinds: kinds, DerivesKeys: true}
		withWorkflows := newer
		for i, kind := range kinds {
			withWorkflows.Workflows = append(withWorkflows.Workflows, registry.WorkflowHandler{Kind: kind, Language: "python", Version: 1})
			newer.HandlerVersions = append(newer.HandlerVersions, registry.HandlerVersion{Kind: kind, Version: uint32(i + 1)})
		}
		withLanguage := newer
		withLanguage.Language = "go"
		claims = append(claims, model.ClaimNext{Kinds: kinds}, newer, withWorkflows, withLanguage)
	}
	return claims
}

func claimNextCall(op model.ClaimNext) *call {
	return made(op, func(ctx context.Context, r *decide.Registry) model.Answer {
		if op.LargeValues {
			ctx = registry.WithLargeValues(ctx)
		}
		claims, err := r.ClaimNext(ctx, registry.ClaimNextRequest{
			Owner: op.Owner, TTLMs: op.TTLMs, Limit: op.Limit, Kinds: op.Kinds, Start: op.Start, Prefetch: op.Prefetch,
			HandlerVersions: op.HandlerVersions, Workflows: op.Workflows, DerivesKeys: op.DerivesKeys, IsolateCrashes: op.IsolateCrashes,
			Language: op.Language,
		})
		return answerOf(err, func(a *model.Answer) { a.Claims = claims })
	})
}

func (h *harness) finishCall(t *rapid.T, id string) *call {
	if len(h.leases) == 0 || h.position().Format < 2 {
		return h.claimNextCall(t, id)
	}
	var op model.FinishProcesses
	for range rapid.IntRange(1, 3).Draw(t, "ends") {
		lease := h.lease(t, pick(t, h.ids, "process"))
		op.Ends = append(op.Ends, registry.ProcessEnd{ProcessID: lease.ProcessID, Output: pick(t, outputs, "output"), Fence: *lease.Fence()})
	}
	return finishCall(op)
}

func finishCall(op model.FinishProcesses) *call {
	return made(op, func(ctx context.Context, r *decide.Registry) model.Answer {
		refused, err := r.FinishProcesses(ctx, op.Ends)
		return answerOf(err, func(a *model.Answer) {
			a.Ends = make([]registry.Code, len(op.Ends))
			for _, end := range refused {
				a.Ends[end.Index] = end.Refusal.Code
			}
		})
	})
}

var policies = []registry.ProcessPolicy{
	{}, {}, {Priority: 1}, {Priority: 9, Labels: []registry.Label{{Key: "team", Value: "a"}}},
	{MaxFailures: 1}, {MaxFailures: 2, Backoff: registry.Backoff{FirstMs: 500}}, {Backoff: registry.Backoff{FirstMs: 1000, FactorPercent: 150, LongestMs: 2000}},
	{AttemptMs: 3000}, {AttemptMs: 1, MaxFailures: 3}, {TotalMs: 20_000, Priority: 1, Labels: []registry.Label{{Key: "team", Value: "b"}}}, {TotalMs: 1},
}

// moment draws a time to come, mostly none or one that comes.
func (h *harness) moment(t *rapid.T) registry.Moment {
	switch rapid.IntRange(0, 7).Draw(t, "moment") {
	case 5:
		return registry.Moment{AtMs: h.model.ClockMs + pick(t, []uint64{1000, 1, 2000, 5000, 0}, "at")}
	case 6, 7:
		return registry.Moment{AfterMs: pick(t, []uint64{1000, 2000, 1, 10_000, registry.MaxDelayMs}, "after")}
	}
	return registry.Moment{}
}

// held draws a lease that was granted, mostly a live one.
func (h *harness) held(t *rapid.T, id string) registry.ProcessLeaseCompletion {
	lease := h.lease(t, h.leased(t, id))
	return registry.ProcessLeaseCompletion{ProcessID: lease.ProcessID, LeaseToken: lease.LeaseToken}
}

func (h *harness) retryCall(t *rapid.T, id string) *call {
	if len(h.leases) == 0 {
		return h.claimNextCall(t, id)
	}
	op := model.ReleaseForRetry{Completion: h.held(t, id), Retry: registry.Retry{NotBefore: h.moment(t)}}
	if rapid.Bool().Draw(t, "failed") {
		op.Retry.Failure = &registry.RunFailure{Code: pick(t, []string{"a", "b", "journal_outdated"}, "code"), Message: "m"}
		op.Retry.Uncounted = h.position().Format >= 4 && sometimes(t, "uncounted")
	}
	if op.Retry == (registry.Retry{}) && h.position().Format >= 3 {
		op.Retry.Unstarted = rapid.Bool().Draw(t, "unstarted")
	}
	return write(op)
}

func (h *harness) parkCall(t *rapid.T, id string) *call {
	if len(h.leases) == 0 {
		return h.claimNextCall(t, id)
	}
	op := model.Park{Completion: h.held(t, id), Parking: registry.Parking{Until: h.moment(t)}}
	if p := h.model.Processes[op.Completion.ProcessID]; p != nil {
		op.Parking.AfterSequence = pick(t, []uint64{uint64(len(p.Events)), uint64(len(p.Events)), 0, 1}, "seen")
	}
	if rapid.Bool().Draw(t, "for events") {
		op.Parking.EventTypes = pick(t, [][]string{{"note"}, {"wake", "data"}}, "types")
	}
	other := pick(t, append([]string{"none"}, h.ids...), "other")
	if other != op.Completion.ProcessID && (op.Parking.EventTypes == nil || rapid.Bool().Draw(t, "for an end")) {
		op.Parking.ProcessID = other
	} else if op.Parking.EventTypes == nil {
		op.Parking.EventTypes = []string{"data"}
	}
	op.Parking.Provisional = h.position().Format >= 4 && rapid.Bool().Draw(t, "provisional")
	if h.position().Format >= 4 && rapid.Bool().Draw(t, "named") {
		op.Parking.Signals, op.Parking.Questions = []string{"paid"}, []string{"order/approve"}
	}
	return write(op)
}

// suspensionCall confirms a suspension or reports a late call, mostly for the lease that suspended
// the process.
func (h *harness) suspensionCall(t *rapid.T, id string) *call {
	id = h.such(t, id, func(p *model.Process) bool { return p != nil && p.Runs.Parked != nil })
	p := h.model.Processes[id]
	if h.position().Format < 4 || p == nil || p.Runs.Parked == nil && !rarely(t, "not suspended") {
		return h.parkCall(t, id)
	}
	update := &registry.SuspensionUpdate{
		FencingToken: max(1, p.Lease.Fencing) + pick(t, []uint64{0, 0, 0, 1}, "another lease"),
		Late:         pick(t, []*registry.LateCall{nil, {Path: "a/b", AtMs: 700}}, "late"),
	}
	return write(model.UpdateProcess{ProcessID: id, Change: registry.ProcessUpdate{Suspension: update}})
}

func (h *harness) policyCall(t *rapid.T, id string) *call {
	op := model.UpdateProcess{ProcessID: id}
	if rapid.IntRange(0, 3).Draw(t, "nothing new") == 0 {
		op.Change.EventTypes = furtherTypes[0]
		return write(op)
	}
	if rapid.Bool().Draw(t, "another policy") {
		policy := pick(t, policies, "policy")
		op.Change.Policy = &policy
	}
	if rapid.Bool().Draw(t, "further types") {
		op.Change.EventTypes = pick(t, furtherTypes, "types")
	}
	if op.Change.Policy == nil && op.Change.EventTypes == nil || rapid.Bool().Draw(t, "another time") {
		moment := h.moment(t)
		op.Change.NotBefore = &moment
	}
	op.Change.Lenient = h.position().Format >= 4 && rarely(t, "lenient")
	return write(op)
}

// upkeepCall is what a leader writes by itself.
func (h *harness) upkeepCall(*rapid.T, string) *call {
	return made(model.EndExhausted{}, func(ctx context.Context, _ *decide.Registry) model.Answer {
		return pruned(h.log.Propose(ctx, func(decide.Records) (fsm.Command, error) { return decide.Upkeep(h.log.machine) }))
	})
}
