package mutants

// permitRules returns the mutants of the rules for permits and budgets (spec 13).
func permitRules() []Mutant {
	const table, request, queue = "fsm/permit.go", "fsm/permit_request.go", "fsm/permit_queue.go"
	const capacity, budget = "fsm/permit_capacity.go", "fsm/budget.go"
	const lease, hold = "fsm/permit_lease.go", "fsm/permit_hold.go"
	const model, progress = "TestPermits_AgreeWithModel", "TestPermits_EveryStepRuns"
	return []Mutant{
		rule("permit_outlives", "a permit keeps its slot after its lease", lease, "w.State == permitRunning && ownLease && p.leased()", "w.State == permitRunning", model),
		rule("cut_uncharged", "a run that has lost its lease is not charged", lease, "w.State == permitRunning && !w.Charged", "false", model),
		rule("estimates_ignored", "a budget ignores the estimates of running steps", budget, "exhausted != \"\" || reserved != \"\"", "exhausted != \"\" || reserved != \"\" && false", model),
		rule("detached_unbudgeted", "a detached child is under no budget", budget, "root := p\n\tif p.parent != nil", "root := p\n\tif p.attached()", model),
		rule("budget_jumped", "a light step overtakes a heavy one in a budget", budget, "return first != nil && first.Turn < w.Turn", "return first != nil && false", model),
		rule("two_borrowers", "every inner step borrows the same slot", table, "t.loans[w.loan(i)] == 0", "true", model),
		rule("queue_jumped", "a new request overtakes the waiters", request, "wasHeld := s.takeOverInnerHolds(w) || old != nil && old.holdsFor(request)", "wasHeld := true", model),
		rule("holds_uncounted", "a unit rate ignores what is held", capacity, "if key != nil {\n\t\t\tneeded", "if false {\n\t\t\tneeded", model),
		rule("no_refund", "a unit rate keeps the unused part of an estimate", capacity, "used < estimate && slices.Contains(w.Counted, name)", "false", model),
		rule("hold_stays", "a hold never lapses", hold, "!ok || w.LapseMs > s.LeaseTimeMs", "!ok || true", model),
		rule("hold_silent", "a hold does not wake its suspended job", queue, "if w.Suspended {", "if false {", model),
		rule("once_again", "an at-most-once step is granted again after a crash", request, "ranOnce || w.Once && w.started()", "ranOnce || w.Once && w.State == permitRunning", model),
		rule("stale_granted", "a delayed repeat of a settled request is granted", request, "request.Run <= max(waitingRun, p.lease.SettledRun)", "request.Run <= waitingRun", model),
		rule("steps_starve_jobs", "steps overtake a job without bound", capacity, "if filled {", "if filled && false {", progress),
		rule("never_starving", "a step with two keys never claims both", queue, "return w.Moves >= starvingMoves", "return false", progress),
	}
}
