package mutants

// replayRules returns the mutants of the rules for the order of a replay (spec 9.11 to 9.15).
func replayRules() []Mutant {
	const order, divergence, suspend = "work/replay_order.go", "work/replay_divergence.go", "work/suspend.go"
	return []Mutant{
		rule("order_ignored", "outcomes are delivered at once", order, "if order.Replays() && c.stop == nil {", "if false {", "TestReplayOrder_RaceKeepsItsWinner"),
		rule("early_waits", "a semaphore's order stalls a lenient replay", order, "case t.Disorder == 0:", "case true:", "TestReplayOrder_LenientJobMayChangeItsOrder"),
		rule("removed_waits", "a removed step stalls every job", divergence, "if !p.replay.Reached(path) {", "if false {", "TestReplayOrder_RemovedParallelStepDelaysOnlyOneReplay"),
		rule("timeout_skipped", "a short native timeout does not fire again", order, "if affordable {", "if false {", "TestReplayOrder_ShortTimeoutFiresAgain"),
		rule("timeout_misleads", "a long native timeout changes the path", divergence, "restartIfMisled() error {\n\tif c.instantlyGivenUp && c.mode == instant {", "restartIfMisled() error {\n\tif false {", "TestReplayOrder_LongTimeoutFiresAgainIfThePathDependsOnIt"),
		rule("hold_misleads", "a withheld outcome loses against a timer", divergence, "if struck == nil {", "if true {", "TestReplayOrder_RecordedCallThatOvertakesAWithheldOutcomeRestartsTheHandler"),
		rule("waits_race", "a race of waits ignores when they were ready", "work/replay_waits.go", "rank: ready.atMs}", "rank: 0}", "TestReplayOrder_WaitsRaceByTheTimeOfReadiness"),
		rule("winner_first", "the winner of a Select wins the next", "work/durable_future.go", "if !f.awaited {", "if false {", "TestSelect_MemberThatWonBeforeGoesByItsTime"),
		rule("start_unstored", "a strict step starts before its call is stored", order, "c.mustStore = trace.Len()", "_ = trace", "TestReplayOrder_OnlyStrictJobsStoreTheStartOfOverlappingSteps"),
		rule("strict_proceeds", "a strict replay starts a new step", order, "if !known && !c.replay.Has(path) {", "if false {", "TestStrict_DivergesUntilTheCodeIsRolledBack"),
		rule("strict_returns", "a strict replay completes without its calls", divergence, "if missing == nil {", "if true {", "TestStrict_ReturningEarlyDiverges"),
		rule("diverged_counts", "a divergence uses an attempt", "work/failure.go", "failure != nil && rules.ReplayFailure(failure.Code)", "false", "TestStrict_DivergesUntilTheCodeIsRolledBack"),
		rule("never_paced", "a deadline between steps stops the job", divergence, "if c.mode != paced && c.run.replayTimeLeft() > 0 {", "if false {", "TestStrict_DeadlineBetweenStepsFiresAgain"),
		rule("failed_run_binds", "a retried step has to repeat its calls", "work/durable_step.go", "c.noteRetry(s)", "", "TestStrict_RetriedStepMayMakeOtherCalls"),
		rule("late_ignored", "a late call does not wake the job", suspend, "if !p.awaited[key] && !(p.handlerWaited && inspectStack().handler) {", "if false {", "TestProvisionalSuspension_LateCallWakesTheJob"),
		rule("late_unawaited", "a replay does not wait for the late call", suspend, `if late == nil || late.Path == "" || p.latePasses > 0 {`, "if true {", "TestProvisionalSuspension_LateCallWakesTheJob"),
		rule("unconfirmed", "a suspension is never confirmed", "work/suspend_provisional.go", "if s.doubtful.Load() {", "if true {", "TestProvisionalSuspension_IsConfirmedWithoutAReplay"),
		rule("branch_canceled", "a suspension is confirmed after it has canceled a branch", "work/suspend_provisional.go", "if !p.runsOn && !r.stopRequested() {", "if false {", "TestProvisionalSuspension_BranchThatHeedsItsContextStillMakesItsCall"),
		rule("cancel_early", "a strict replay is canceled from the start", "work/job_attempt.go", "case onlyCanceled && r.withholdsCancel:", "case onlyCanceled && false:", "TestCancellation_ReachesAStrictReplayWhereItStopped"),
		rule("cleanup_unmarked", "the entries of a cleanup have no mark", "work/step_call.go", "c.cleanup && entry.HasEffect()", "false", "TestCancellation_ReachesAStrictReplayWhereItStopped"),
		rule("outer_skipped", "a canceled outer step is not entered", "work/durable_step.go", "if err == errCut && resumes() {", "if false {", "TestCancellation_EntersAStepWithRecordedInnerCalls"),
		rule("canceled_restarts", "a canceled step starts again", suspend, "if slices.ContainsFunc(s.interrupted, canceled) {", "if false && slices.ContainsFunc(s.interrupted, canceled) {", "TestCancellation_StepThatTheHandlerCanceledDoesNotStartAgain"),
		rule("child_hidden", "Settle reports an interrupted wait", "work/join_select.go", "for m.child != nil && interrupted(m) {", "for false && interrupted(m) {", "TestCancellation_InterruptedWaitForAChildCanBeRepeated"),
	}
}
