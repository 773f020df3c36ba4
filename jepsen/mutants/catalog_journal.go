package mutants

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

func rule(name, breaks, file, old, replacement, test string) Mutant {
	return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: replacement}}, CaughtBy: test}
}

// Rules returns the mutants of the journal's rules (spec 9), of permits (spec 13), of locks (spec 20) and
// of single guarantees. They misbehave without any fault, so each names a test that catches it, instead of a run.
func Rules() []Mutant {
	return slices.Concat(journalRules(), replayRules(), permitRules(), lockRules(), guaranteeRules())
}

func journalRules() []Mutant {
	const replay, counted, plan = "internal/core/journal/step_replay.go", "internal/core/journal/deprecated_steps.go", "internal/core/journal/continue_failed_job.go"
	return []Mutant{
		rule("name_reused", "a step name can be used twice", replay, "if r.names[path] != 0 {", "if false {", "TestDo_MisusedNameFailsTheJob"),
		rule("outer_context", "use of a captured outer context is not detected", "work/engine_step_call.go", "inspectStack().steps > c.step.depth", "false", "TestDo_MisusedNameFailsTheJob"),
		rule("no_rewind", "a retried step does not free its names", "work/engine_step.go", "c.replay.Rewind(s.frame)", "c.replay.Leave(s.frame)", "TestNestedSteps_OuterRetryReplaysInnerSteps"),
		rule("wait_swallowed", "a step that ignores ErrWaiting is recorded", "work/engine_step.go", "case s.stopped || err", "case err", "TestNestedSteps_OuterRetryReplaysInnerSteps"),
		rule("float_numbers", "large integers are rounded", "work/internal/valuecheck/traits.go", "decoder.UseNumber()", "", "TestDo_ReturnsTheDecodedStoredValue"),
		rule("retry_extra", "a step gets one attempt too many", "internal/core/jobs/backoff.go", "retry.Attempts >= p.Attempts", "retry.Attempts > p.Attempts", "TestStepRetry_ExhaustsItsOwnAttempts"),
		rule("retry_unlimited", "a retry bypasses limit keys", "internal/core/jobs/backoff.go", "len(rules.WithoutHold(b.Job.LimitKeys)) > 0", "false", "TestStepRetry_ExhaustsItsOwnAttempts"),
		rule("backoff_woken", "any signal cuts a backoff short", "internal/core/jobs/suspension.go", "&& !signaled &&", "&& (signaled || true) &&", "TestStepRetry_SignalDoesNotShortenTheBackoff"),
		rule("cut_unrecorded", "an interruption is not recorded", "work/engine_step_call.go", "if len(s.interrupted) == 0 {", "if true {", "TestDo_RecordsAnInterruptionIfTheHandlerProceeds"),
		rule("failures_race", "a later failure overtakes the first", "work/engine_step_call.go", "delay > 0 && done != nil", "false && done != nil", "TestReplayOrder_GroupWithASlowBranchReportsTheFirstFailure"),
		rule("starts_canceled", "a step starts after a cancel", "work/engine_step_call.go", "return errInterrupted", "return nil", "TestDo_OnlyCleanupRunsAfterCancel"),
		rule("cancel_completes", "a canceled job completes without its steps", "work/engine_replay_pass.go", "else if p.canceled {", "else if false {", "TestDo_OnlyCleanupRunsAfterCancel"),
		rule("trouble_ignored", "the handler's result overrides a failed registry call", "work/engine_replay_pass.go", "case stop != errReturned:", "case false:", "TestDo_EngineErrorEndsTheAttempt"),
		rule("wait_cancels", "a wait cancels steps in flight", "work/engine_suspend.go", "if awaitsQuiet && p.inFlight > 0 {", "if false {", "TestWait_LetsConcurrentStepsFinish"),
		rule("late_lost", "a slow goroutine's step waits for the wake-up", "work/engine_suspend_late_calls.go", "len(p.late) == 0 ||", "true ||", "TestWait_LetsConcurrentStepsFinish"),
		rule("signal_twice", "a recorded signal is consumed again", "internal/core/journal/step_index.go", "j.taken[numbered{e.Signal, e.Ordinal}] = true", "", "TestSignal_IsConsumedOnce"),
		rule("deadline_renewed", "resending a question extends its deadline", "internal/core/journal/waits.go", "return round > 1 &&", "return false &&", "TestQuestion_UndecodableAnswerIsAskedAgain"),
		rule("version_doubt", "a job whose version is ambiguous gets the latest one", replay, "if !beyond || len(", "if len(", "TestVersion"),
		rule("version_passed", "a job with later entries gets the latest version", replay, " || len(r.Unreached()) > 0 {", " {", "TestVersion"),
		rule("inner_cause", "continue keeps the inner cause", plan, "true, append(causes, cause.Entry.Causes...)", "true, causes", "TestContinue_RerunsTheInnermostCause"),
		rule("cut_stays", "continue keeps every interruption", plan, "event.Sequence > actedOn && !e.Followed", "false", "TestContinue_RerunsTheInnermostCause"),
		rule("cut_rerun", "continue ignores a step that crashed after an interruption", plan, " && !e.Followed", "", "TestContinue_AfterAnUnrecordedRefundNeedsFrom"),
		rule("own_result_lost", "a second pass repeats the steps of the first", "internal/core/journal/step_entry.go", "e.N, key = 1, ResultKey", "key = ResultKey", "TestSecondPass_FindsOwnResults"),
		rule("refund_unseen", "continue ignores steps after the cause", "internal/core/journal/continue_causes.go", "case len(unsafe.Later) == 0:", "case true:", "TestContinue_AfterARefundNeedsFrom"),
		rule("cause_guessed", "continue accepts a job without a cause", plan, "case check && first == nil", "case false && first == nil", "TestContinue_WithoutAKnownCauseNeedsFrom"),
		rule("key_kept", "--from keeps the idempotency keys", "decide/continue_plan.go", `next.Discards = how.From != ""`, "next.Discards = false", "TestIdempotencyKey_ChangesOnlyWhenItsStepIsDiscarded"),
		rule("no_stand_in", "a failed Step gets the next result", counted, "call.StandIn != nil && r.standIns", "false", "TestStep_InALoopGetsItsOwnResult"),
		rule("inner_counts", "a replay does not skip nested counts", counted, "r.skip(f, e.Used)", "", "TestStep_ReplaySkipsNestedCalls"),
		rule("overlap_replays", "overlapping Steps are replayed", counted, "if e.Overlapped {", "if false {", "TestStep_ReplayOfOverlappingCallsFailsTheJob"),
		rule("stand_in_misleads", "a step runs because of a stand-in error", "work/deprecated_step.go", `if diverging == "" {`, "if true {", "TestStep_RetryLoopWorksAsReleased"),
	}
}
