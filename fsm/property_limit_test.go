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
	limitKeys    = []string{"c/a", "c/b", "api", "c/big/x", "t/1", "t/2", "c"}
	limitTargets = []registry.LimitTarget{
		{Key: "c/", Each: true}, {Key: "api"}, {Key: "t/", Each: true}, {Key: "c/a"}, {Key: "c/big/", Each: true}, {Key: "kind/mail"},
		{Key: "kind/", Each: true}, {Key: "c/a", Each: true}, {Key: "c/"},
	}
	limitValues = []*registry.Limit{
		{Running: new(uint64(2))}, {}, {Starts: 2, PerMs: 3000}, {Running: new(uint64(1))}, nil, {Running: new(uint64(3)), Starts: 4, PerMs: 10_000},
		{Starts: 1, PerMs: 1}, {Running: new(uint64(0))},
	}
)

// limitKeys draws the keys of a process, in any order.
func (h *harness) limitKeys(t *rapid.T) (keys []string) {
	if h.position().Format < 2 {
		return nil
	}
	return append(keys, rapid.SliceOfNDistinct(rapid.SampledFrom(limitKeys), 0, 3, rapid.ID).Draw(t, "limit keys")...)
}

// limitCall changes a limit, a pause, or the keys of a process.
func (h *harness) limitCall(t *rapid.T, id string) *call {
	target, limit, by := pick(t, limitTargets, "target"), pick(t, limitValues, "limit"), registry.Author{Unverified: true}
	change := func(op model.Op, call func(context.Context, *decide.Registry) error) *call {
		return made(op, func(ctx context.Context, r *decide.Registry) model.Answer { return done(call(ctx, r)) })
	}
	switch {
	case h.position().Format < 2:
		return h.claimNextCall(t, id)
	case sometimes(t, "other keys"):
		return write(model.UpdateProcess{ProcessID: id, Change: registry.ProcessUpdate{LimitKeys: &registry.LimitKeys{Keys: h.limitKeys(t)}}})
	case rarely(t, "pause"):
		return change(model.PauseLimit{Target: target, Reason: &id, By: by}, func(ctx context.Context, r *decide.Registry) error { return r.PauseLimit(ctx, target, id) })
	case sometimes(t, "resume"):
		return change(model.PauseLimit{Target: target}, func(ctx context.Context, r *decide.Registry) error { return r.ResumeLimit(ctx, target) })
	case limit == nil:
		return change(model.SetLimit{Target: target}, func(ctx context.Context, r *decide.Registry) error { return r.RemoveLimit(ctx, target) })
	case h.position().Format >= 4 && sometimes(t, "share"):
		limit = new(*limit)
		limit.Unfinished = pick(t, []*uint64{new(uint64(4)), nil, new(uint64(1)), new(uint64(0))}, "unfinished")
		limit.Bytes = pick(t, []*uint64{nil, new(uint64(1600)), new(uint64(0))}, "bytes")
		limit.UnitRates = pick(t, []*registry.UnitRates{nil, tokenRate(10, 3000), nil}, "unit rates")
		limit.PausableBy = pick(t, []*registry.KindList{nil, {Kinds: []string{"mail"}}, nil}, "pausable by")
	}
	return change(model.SetLimit{Target: target, Limit: limit, By: by}, func(ctx context.Context, r *decide.Registry) error { return r.SetLimit(ctx, target, *limit) })
}

// checkLimits compares the reads that tell of limits.
func (h *harness) checkLimits(t *rapid.T, size int) {
	limits := func(a *model.Answer, items []registry.LimitRecord) { a.Limits = items }
	prefix := pick(t, []string{"", "c/"}, "prefix")
	listed(h, t, model.ListLimits{}, size, limits, h.registry.ListLimits)
	listed(h, t, model.ListLimitKeys{Prefix: prefix}, size, limits, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.LimitRecord], error) {
		return h.registry.ListLimitKeys(ctx, prefix, page)
	})
	h.checkWorkCounts(t)
}

func (h *harness) checkWorkCounts(t *rapid.T) {
	counts, err := h.registry.WorkCounts(context.Background())
	h.same(t, model.WorkCounts{}, answerOf(err, func(a *model.Answer) { a.Work = counts }))
}

// TestLimitsAgreeWithTheModel has enough jobs for lines and turns. Before each claim the follower is
// restored from a snapshot, and has to grant the same jobs.
// Covers G17.
func TestLimitsAgreeWithTheModel(t *testing.T) {
	seen := newReach()
	seen.check(t, map[string][]string{"a": {"turn"}, "RegisterProcess": {"QuotaExceeded"}}, func(t *rapid.T) {
		h := newHarness(t, seen)
		h.raiseFormat(t, fsm.NewestFormat)
		do := func(t *rapid.T, c *call) { h.runBatch(t, []*call{c}) }
		var ids []string
		submit := func(t *rapid.T) {
			r := registry.ProcessRegistration{
				Input: registry.ProcessInput{Kind: registry.InputExternal, Metadata: registry.JSON(`1`)}, Disposition: registry.Rerunnable, LimitKeys: h.limitKeys(t),
				Identity: registry.ProcessIdentity{Kind: pick(t, []string{"mail", "external"}, "kind")}, Policy: pick(t, policies[:3], "policy"),
			}
			h.maybeKeys(t, &r)
			if len(ids) > 0 && sometimes(t, "cause") {
				r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: pick(t, ids, "job")}
			}
			for range rapid.IntRange(1, 3).Draw(t, "jobs") {
				r.ID = fmt.Sprint("job-", len(ids))
				ids = append(ids, r.ID)
				do(t, write(model.RegisterProcess{Registration: r}))
			}
		}
		ofAJob := func(draw func(*rapid.T, string) *call) func(*rapid.T) {
			return func(t *rapid.T) { do(t, draw(t, pick(t, ids, "job"))) }
		}
		claim := func(t *rapid.T) {
			h.follower = h.rebuild(t, saved{h.log.machine.Snapshot(), len(h.records)})
			if ready := h.model.Ready(nil); slices.ContainsFunc(ready, func(p *model.Process) bool {
				return p.Life < ready[0].Life && p.Registration.Policy.Priority == ready[0].Registration.Policy.Priority
			}) {
				seen.seen("a turn")
			}
			do(t, h.claimNextCall(t, ""))
		}
		for range 5 {
			submit(t)
			ofAJob(h.limitCall)(t)
		}
		t.Repeat(map[string]func(*rapid.T){
			"submit": submit, "claim": claim, "claim again": claim, "limit": ofAJob(h.limitCall), "release": ofAJob(h.retryCall),
			"end": ofAJob(h.completeCall), "prune": ofAJob(h.pruneCall), "lease by id": ofAJob(h.claimCall), "policy": ofAJob(h.policyCall),
			"time passes": func(t *rapid.T) { h.tick(t); h.run(t, &fsm.Tick{}) },
			"": func(t *rapid.T) {
				h.checkState(t)
				h.checkLimits(t, 3)
				h.checkTime(t)
				h.checkProcess(t, pick(t, ids, "job"))
			},
		})
	})
}
