//go:build slow

package console_test

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func TestUsageAndBudgets(t *testing.T) {
	t.Parallel()
	s, ctx := startSite(t, 1), t.Context()
	b := openBrowser(t, "http://"+s.Nodes[0].HTTPAddr())
	const root = "<b>run</b>"
	tokens := func(n uint64) []registry.Amount { return []registry.Amount{{Unit: "tokens", Value: n}} }
	rates := []registry.UnitRate{{Unit: "constructor", Amount: 5, PerMs: 1000}, {Unit: "tokens", Amount: 90_000, PerMs: 3_600_000}}
	check(t, s.SetLimit(ctx, registry.LimitTarget{Key: "api"}, registry.Limit{UnitRates: &registry.UnitRates{Rates: rates}, PausableBy: &registry.KindList{Kinds: []string{"<i>search"}}}))
	s.submit(t, "research", root, func(r *registry.ProcessRegistration) {
		r.Budget = &registry.Budget{Amounts: tokens(10_000), Wait: true}
	})
	s.submit(t, "search", "child", work.CausedBy(root), func(r *registry.ProcessRegistration) { r.Parent = &registry.ParentLink{Name: "sources"} })
	record(t, s, root, journal.Entry{Kind: journal.KindSpawn, Path: "sources", Child: "child", JobKind: "search"})
	leases := make(map[string]*registry.ProcessLease)
	for _, id := range []string{root, "child"} {
		claim, err := s.ClaimProcessLease(ctx, id, worker, 3_600_000)
		check(t, err)
		leases[id] = claim.Acquired
	}
	// run asks for a permit, and settles it with the entry, if there is one.
	var runs uint64
	run := func(id, path string, estimate uint64, entry *journal.Entry) {
		runs++
		_, err := s.AcquirePermits(ctx, id, *leases[id].Fence(), []registry.PermitRequest{{Path: path, Run: runs, LimitKeys: []string{"api"}, Estimate: tokens(estimate)}})
		check(t, err)
		if entry != nil {
			entry.Run, entry.Usage = runs, journal.UnitsOf(tokens(estimate))
			request, err := entry.Request()
			check(t, err)
			_, err = s.AppendEvent(ctx, id, request, leases[id].Fence())
			check(t, err)
		}
	}
	run(root, "plan", 200, journal.Release("plan", leases[root].FencingToken, journal.Settlement{}))
	run(root, "plan", 1000, &journal.Entry{Kind: journal.KindResult, Path: "plan", Value: registry.JSON("1"), TookMs: 5})
	pause := journal.Settlement{Pause: &journal.KeyPause{Key: "api", Ms: registry.MaxStepPauseMs}}
	run("child", "search", 4000, &journal.Entry{Kind: journal.KindRetry, Path: "search", N: 1, Error: &journal.Error{Message: "<i>429"}, Settlement: pause})
	run("child", "search", 10, nil)
	run(root, "draft", 6000, nil)

	for _, page := range []struct {
		name, address string
		texts         []string
	}{
		{"budget-root", "process?id=%3Cb%3Erun%3C/b%3E&row=plan", []string{
			"Tree usage\n5,200 tokens", "Usage\n1,200 tokens", "Steps wait for\nthe budget of <b>run</b>", "Spent 5,200 of 10,000 tokens", "job budget --add UNIT=N '<b>run</b>'",
			"plan\n1,200 tokens", "child search, 4,000 tokens", "ran without an outcome used 200 tokens",
		}},
		{"budget-child", "process?id=child", []string{"Shared with <b>run</b>", "Steps wait for\nlimit api", "of job `child` failed: <i>429", "2 steps are waiting"}},
		{"budget-limits", "limits", []string{"Paused until", "0 of 5 constructor per 1 s, 5,200 of 90,000 tokens per 1 h", "0 running, 2 waiting", "<i>search"}},
		{"budget-overview", "", []string{"Exhausted budgets", `the budget of job "<b>run</b>"`}},
		{"budget-list", "processes", []string{"used 5,200 tokens"}},
	} {
		t.Run(page.name, func(t *testing.T) {
			b := b.in(t)
			b.open(page.address)
			b.see(page.texts...)
			b.picture()
		})
	}

	s.submit(t, "research", "small", func(r *registry.ProcessRegistration) { r.Budget = &registry.Budget{Amounts: tokens(7)} })
	s.fail(t, "small", registry.FailureBudgetExhausted, "")
	check(t, s.RaiseBudget(ctx, "small", tokens(1), "more"))
	b.open("process?id=small")
	b.see("Spent 0 of 8 tokens")
	b.repairBy("copy")
	b.fill("reason", "once more")
	b.click("Retry job")
	b.see("Caused by\nsmall", "Spent 0 of 7 tokens")
	b.fine()
}
