package mutants

// plainRules returns the mutants of the rules for plain handlers (spec 21.1 to 21.5).
func plainRules() []Mutant {
	const adoption = "work/internal/workflow/adoption.go"
	return []Mutant{
		rule("journal_unmarked", "an older worker can get a job whose journal has turns",
			"fsm/process_event.go", "if marks {", "if marks && false {",
			"TestJournalDispatchAgreesWithTheModel"),
		rule("start_unstored", "a step of a job with a cleanup starts before its call is stored",
			"work/internal/workflow/attempt.go", "if a.recordsStepsFirst() &&", "if false &&",
			"TestCleanupTimeout_StoresACallBeforeItsStepStarts"),
		rule("strict_proceeds", "a replay that has diverged starts a new step",
			"work/internal/workflow/replay.go", "case rules.Strict(r.attempt().Job):", "case false:",
			"TestStrict_DivergesUntilTheCodeIsRolledBack"),
		rule("diverged_counts", "a divergence uses an attempt",
			"internal/core/jobs/completion.go", "rules.ReplayFailure(f.Code)", "rules.ReplayFailure(f.Code) && false",
			"TestStrict_DivergesUntilTheCodeIsRolledBack"),
		rule("overlap_adopted", "a journal of 0.7.0 is adopted whatever it shows",
			adoption, `journal.LastContinue(a.Job)); reason != "" {`, "journal.LastContinue(a.Job)); false {",
			"TestAdoption_LeavesWhatTheJournalRulesOut"),
		rule("order_adopted", "a journal of 0.7.0 is adopted although its steps have another order",
			adoption, "case isStep && outcome.Sequence < lastStep:", "case false:",
			"TestAdoption_LeavesAJobWhoseHandlerDoesNotFit"),
	}
}
