package registrytest

import (
	"fmt"

	"github.com/holdfast-registry/holdfast/registry"
)

// withBudget leases a root that may spend some tokens.
func (s *scene) withBudget(name string, total uint64, wait bool) registry.ProcessLease {
	s.Helper()
	job := s.job(name, registry.Rerunnable)
	job.Budget, job.Policy.CleanupMs = &registry.Budget{Amounts: tokens(total), Wait: wait}, longTTL
	return s.leased(job)
}

// costing is the request of a step with an estimate.
func costing(run, estimate uint64) registry.PermitRequest {
	return registry.PermitRequest{Path: fmt.Sprint("call", run), Run: run, Estimate: tokens(estimate)}
}

// budgetIs checks the tokens of the nearest budget of a job.
func (s *scene) budgetIs(lease registry.ProcessLease, total, spent, reserved uint64) {
	s.Helper()
	budget := s.get(lease.ProcessID).Budgets[0]
	s.same("total, spent and reserved", [][]registry.Amount{budget.Total, budget.Spent, budget.Reserved}, [][]registry.Amount{tokens(total), tokens(spent), tokens(reserved)})
}

var budgetChecks = []Check{
	{
		Name: "a step waits for other reservations, and is denied if it exceeds what is left",
		Why:  "spec 5.53, 13.3: a step without an estimate is charged, and never denied",
		check: func(s *scene) {
			a := s.withBudget("a", 10, false)
			s.requests(a, costing(1, 8), "granted")
			s.requests(a, costing(2, 6), "waiting")
			s.budgetIs(a, 10, 0, 8)
			s.settles(a, costing(1, 8), 4)
			s.requests(a, costing(2, 6), "granted")
			s.settles(a, costing(2, 6), 6)
			s.requests(a, costing(3, 1), registry.FailureBudgetExhausted)
			s.settles(a, registry.PermitRequest{Path: "no estimate"}, 3)
			s.budgetIs(a, 10, 13, 0)
		},
	},
	{
		Name: "every run is charged once",
		Why:  "spec 5.53, 13.5: its usage, nothing if it is unused, and its estimate if it has lost its lease. A restart keeps the charges",
		check: func(s *scene) {
			a := s.withBudget("a", 1000, false)
			for run, estimate := range []uint64{5, 20, 100} {
				s.requests(a, costing(uint64(run+1), estimate), "granted")
			}
			s.settles(a, costing(1, 5), 3)
			s.settles(a, costing(1, 5), 3)
			s.records(a, "released", "work.note:2", `"run":2,"step":"call2","unused":true`)
			s.complete(a.ProcessID, outage)
			s.release(a)
			s.goOn(a.ProcessID, registry.Continuation{Restart: true})
			s.budgetIs(a, 1000, 103, 0)
			s.same("the usage", s.get(a.ProcessID).Runs.Usage, registry.Usage{Own: tokens(103), Tree: tokens(103)})
		},
	},
	{
		Name: "descendants share a budget, also when they are detached and the root is deleted",
		Why:  "spec 5.53, 13.3, 13.5: the usage of a tree has only its attached descendants",
		check: func(s *scene) {
			root := s.withBudget("root", 10, false)
			smaller := s.childOf(root.ProcessID, "child", new(registry.ParentLink))
			smaller.Budget = &registry.Budget{Amounts: tokens(3)}
			child, detached := s.leased(smaller), s.leased(s.childOf(root.ProcessID, "detached", &registry.ParentLink{Detached: true}))
			s.requests(child, costing(1, 4), registry.FailureBudgetExhausted)
			s.requests(child, costing(2, 3), "granted")
			s.settles(child, costing(2, 3), 3)
			s.requests(detached, costing(1, 5), "granted")
			s.settles(detached, costing(1, 5), 5)
			s.same("the root's usage", s.get(root.ProcessID).Runs.Usage, registry.Usage{Tree: tokens(3)})
			s.complete(child.ProcessID, success(`1`))
			s.complete(root.ProcessID, success(`1`))
			equal(s, "pruned jobs", s.pruneOwn(), 2)
			s.budgetIs(detached, 10, 8, 0)
			s.requests(detached, costing(2, 3), registry.FailureBudgetExhausted)
		},
	},
	{
		Name: "a budget that waits is raised once for each request",
		Why:  "spec 5.53, 13.3: RaiseBudget needs a unit that the budget has",
		check: func(s *scene) {
			a := s.withBudget("a", 10, true)
			s.requests(a, costing(1, 12), "waiting")
			s.park(a, registry.Parking{Permits: true})
			record := s.get(a.ProcessID)
			equal(s, "exhausted", record.Budgets[0].Exhausted, true)
			s.same("what the steps wait for", record.StepWaits, []registry.OpenWait{{Type: "budget", Name: a.ProcessID}})
			s.refused(registry.CodeInvalidArgument, s.permits().RaiseBudget(s.ctx, a.ProcessID, []registry.Amount{{Unit: "cents", Value: 1}}, "other"))
			s.refused(registry.CodeNotFound, s.permits().RaiseBudget(s.ctx, s.id("none"), tokens(1), "none"))
			for _, requestID := range []string{"first", "first", "second"} {
				s.holds(s.get(a.ProcessID).Runs.Parked != nil, "the job was woken too early")
				s.done(s.permits().RaiseBudget(s.ctx, a.ProcessID, tokens(1), requestID))
			}
			s.same("the suspension", s.get(a.ProcessID).Runs.Parked, nil)
			s.requests(s.start(a.ProcessID), costing(1, 12), "granted")
			s.budgetIs(a, 12, 0, 12)
		},
	},
	{
		Name: "a step that outlives its outer step needs no room for it",
		Why:  "spec 5.53, 13.3: only the running steps around a request count, whether the outer step was charged or not",
		check: func(s *scene) {
			for name, used := range []uint64{0, 4} {
				a, outer, inner := s.withBudget(fmt.Sprint("a", name), 10, true), costing(1, 5), costing(2, 6)
				inner.Path = outer.Path + "/inner"
				s.requests(a, outer, "granted")
				s.requests(a, inner, "waiting")
				s.settles(a, outer, used)
				s.due(a, inner.Path)
				s.requests(a, inner, "granted")
				s.budgetIs(a, 10, used, 6)
			}
		},
	},
	{
		Name: "an inner step of an at-most-once job waits behind no other step",
		Why:  "spec 5.53, 13.3: the older waiter needs the reservation of the outer step, which waits for the inner one",
		check: func(s *scene) {
			root := s.withBudget("root", 10, true)
			job := s.childOf(root.ProcessID, "once", new(registry.ParentLink))
			job.Disposition = registry.OwnerBound
			once, outer, large, small := s.leased(job), costing(1, 6), costing(2, 9), costing(3, 5)
			large.Path, small.Path = outer.Path+"/large", outer.Path+"/small"
			s.requests(once, outer, "granted")
			s.requests(root, costing(1, 10), "waiting")
			s.requests(once, large, "waiting")
			s.requests(once, small, "waiting")
			equal(s, "exhausted", s.get(root.ProcessID).Budgets[0].Exhausted, true)
			s.done(s.permits().RaiseBudget(s.ctx, root.ProcessID, tokens(1), "first"))
			s.due(once, small.Path)
			s.due(root)
			s.requests(once, small, "granted")
		},
	},
	{
		Name: "cleanup may overdraw a budget",
		Why:  "spec 5.53, 13.3: in a job that has been canceled, and in a cleanup child",
		check: func(s *scene) {
			root, refund := s.withBudget("root", 1, false), costing(1, 5)
			refund.Cleanup = true
			s.requests(root, refund, registry.FailureBudgetExhausted)
			s.later(root.ClaimedAtMs)
			s.append(root.ProcessID, registry.CancelRequest(root.ProcessID, nil))
			s.requests(root, costing(2, 2), registry.FailureBudgetExhausted)
			refund.Run = 3
			s.requests(root, refund, "granted")
			s.settles(root, refund, 5)
			s.requests(s.leased(s.childOf(root.ProcessID, "undo", &registry.ParentLink{Cleanup: true})), costing(1, 2), "granted")
			s.budgetIs(root, 1, 5, 2)
		},
	},
}
