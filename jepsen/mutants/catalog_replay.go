package mutants

// replayRules returns the mutants of the rules for the order of a replay (spec 9.11 to 9.15).
func replayRules() []Mutant {
	const order, divergence, suspend = "work/engine_replay_order.go", "work/engine_replay_divergence.go", "work/engine_suspend.go"
	const lateCalls = "work/engine_suspend_late_calls.go"
	return []Mutant{
		rule("order_ignored", "outcomes are delivered at once", order, "if order.Replays() && c.stop == nil {", "if false {", "TestReplayOrder_RaceKeepsItsWinner").
			with("race", "another path [race"),
		rule("early_waits", "a semaphore's order stalls a lenient replay", order, "case t.Disorder == 0:", "case true:", "TestReplayOrder_LenientJobMayChangeItsOrder").
			with("all limited", "not strict: a replay waits for its timeout"),
		rule("removed_waits", "a removed step stalls every job", divergence, "if !p.replay.Reached(path) {", "if false {", "TestReplayOrder_RemovedParallelStepDelaysOnlyOneReplay"),
		rule("timeout_skipped", "a short native timeout does not fire again", "work/engine_replay_timing.go", "if affordable {", "if false {", "TestReplayOrder_ShortTimeoutFiresAgain").
			with("step caught", "another path [timeout"),
		rule("timeout_misleads", "a long native timeout changes the path", divergence, "restartIfTimingDiffers() error {\n\tif c.instantlyGivenUp && c.mode == instant {", "restartIfTimingDiffers() error {\n\tif false {", "TestReplayOrder_LongTimeoutFiresAgainIfThePathDependsOnIt").
			with("step caught", "another path [timeout"),
		rule("hold_misleads", "a withheld outcome loses against a timer", divergence, "if losers == nil {", "if true {", "TestReplayOrder_RecordedCallThatOvertakesAWithheldOutcomeRestartsTheHandler").
			with("timeout join", "another path [timeout"),
		rule("waits_race", "a race of waits ignores when they were ready", "work/engine_replay_waits.go", "rank: ready.ReadyMs}", "rank: math.MaxUint64}", "TestReplayOrder_WaitsRaceByTheTimeOfReadiness").
			with("race timers", "time of readiness [race"),
		rule("winner_first", "the winner of a Select wins the next", "work/engine_future.go", "if !f.awaited {", "if false {", "TestSelect_MemberThatWonBeforeGoesByItsTime").
			with("select timers", "time of readiness [select"),
		rule("start_unstored", "a strict step starts before its call is stored", order, "c.mustStore = trace.Len()", "_ = trace", "TestReplayOrder_OnlyStrictJobsStoreTheStartOfOverlappingSteps").
			with("race close", ", strict: a replay takes another path"),
		rule("strict_proceeds", "a strict replay starts a new step", order, "if !known && !c.replay.Has(path) {", "if false {", "TestStrict_DivergesUntilTheCodeIsRolledBack").
			with("race close", ", strict: a replay takes another path"),
		rule("strict_returns", "a strict replay completes without its calls", divergence, "if missing == nil {", "if true {", "TestStrict_ReturningEarlyDiverges"),
		rule("diverged_counts", "a divergence uses an attempt", "internal/core/jobs/completion.go", "rules.ReplayFailure(f.Code)", "rules.ReplayFailure(f.Code) && false", "TestStrict_DivergesUntilTheCodeIsRolledBack"),
		rule("never_paced", "a deadline between steps stops the job", divergence, "if c.mode != paced && !c.run.attemptEndsSoon() {", "if false {", "TestStrict_DeadlineBetweenStepsFiresAgain"),
		rule("failed_run_binds", "a retried step has to repeat its calls", "work/engine_step.go", "c.noteRetry(s)", "", "TestStrict_RetriedStepMayMakeOtherCalls"),
		rule("late_ignored", "a late call does not wake the job", lateCalls, "if !p.awaited[key] && !(p.handlerWaited && inspectStack().handler) {", "if false {", "TestProvisionalSuspension_LateCallWakesTheJob").
			with("request", "never sent"),
		rule("late_unawaited", "a replay does not wait for the late call", lateCalls, `if late == nil || late.Path == "" || p.latePasses > 0 {`, "if true {", "TestProvisionalSuspension_LateCallWakesTheJob").
			with("request", "never sent"),
		rule("unconfirmed", "a suspension is never confirmed", "work/engine_suspend_provisional.go", "if s.cancelRisks.Load() > 0 {", "if true {", "TestProvisionalSuspension_IsConfirmedWithoutAReplay"),
		rule("branch_canceled", "a suspension is confirmed after it has canceled a branch", "work/engine_suspend_provisional.go", "if !p.runsOn && !r.StopRequested() {", "if false {", "TestProvisionalSuspension_BranchThatHeedsItsContextStillMakesItsCall"),
		rule("cancel_early", "a strict replay is canceled from the start", "work/engine_replay_cancellation.go", "case onlyCanceled && r.withholdsCancel:", "case onlyCanceled && false:", "TestCancellation_ReachesAStrictReplayWhereItStopped").
			with("cleanup", ", strict: a replay takes another path [cleanup"),
		rule("cleanup_unmarked", "the entries of a cleanup have no mark", "work/engine_step_call.go", "(c.cleanup || c.withoutCancel) && entry.HasEffect()", "false", "TestCancellation_ReachesAStrictReplayWhereItStopped").
			with("cleanup", "a continue retains a cleanup"),
		rule("outer_skipped", "a canceled outer step is not entered", "work/engine_step.go", "if err == errInterrupted && c.resumes(path, first) {", "if false {", "TestCancellation_EntersAStepWithRecordedInnerCalls").
			with("step undone", "a cleanup inside a step does not run"),
		rule("canceled_restarts", "a canceled step starts again", suspend, "if slices.ContainsFunc(s.interrupted, canceled) {", "if false && slices.ContainsFunc(s.interrupted, canceled) {", "TestCancellation_StepThatTheHandlerCanceledDoesNotStartAgain"),
		rule("left_restarts", "a canceled step that was not awaited starts again", "work/engine_step.go", "if err := c.followCancellation(ctx, path); err != nil {", "if err := error(nil); err != nil {", "TestLeftStep_DoesNotStartAgainAfterAKill").
			with("race abandon", "a canceled step starts again"),
		rule("child_hidden", "Settle reports an interrupted wait", "work/engine_group.go", "for m.child != nil && interrupted(m) {", "for false && interrupted(m) {", "TestCancellation_InterruptedWaitForAChildCanBeRepeated").
			with("poll settle", "the job fails"),
		rule("wait_unheld", "a wait is resolved before earlier calls are made", "work/engine_replay_waits.go", "if err := c.inTurn(ctx, t, nil); err != nil {", "if err := error(nil); err != nil {", "TestReplayOrder_WaitDoesNotSuspendAReplayThatIsCatchingUp").
			with("race timers", "a strict replay writes"),
		rule("expires_early", "a replay waits no longer than the first run did", order, "longestDelayOutsideSteps)) + c.run.replayTimeout()", "longestDelayOutsideSteps))", "TestReplayOrder_FanOutWithOtherDelaysDoesNotRestart").
			with("race", "waits for its timeout"),
		rule("not_provisional", "a suspension has no fallback wake", suspend, "preferred.Parking(read, p.hasNamedCalls)", "preferred.Parking(read, false)", "TestProvisionalSuspension_BranchThatHeedsItsContextStillMakesItsCall").
			with("request", "never sent"),
		rule("map_unbounded", "Map ignores its limit", "work/engine_map.go", "openSlots(outer, limit)", "openSlots(outer, count)", "TestMap_RunsEveryItemWithinItsLimit").
			with("map", "exceeds its limit"),
	}
}

// with says how the replay property test catches a mutant.
func (m Mutant) with(construct, symptom string) Mutant {
	m.Construct, m.Symptom = construct, symptom
	return m
}
