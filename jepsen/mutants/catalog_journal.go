package mutants

import (
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/variant"
)

func rule(name, breaks, file, old, replacement, test string) Mutant {
	return Mutant{Name: name, Breaks: breaks, Edits: []variant.Edit{{File: file, Old: old, New: replacement}}, CaughtBy: test}
}

// Rules returns the mutants of the journal's rules (spec 9), of plain handlers (spec 21.1 to 21.5), of permits (spec 13),
// of locks (spec 20) and of single guarantees. They misbehave without any fault, so each names a test
// that catches it, instead of a run.
func Rules() []Mutant {
	return slices.Concat(journalRules(), plainRules(), permitRules(), lockRules(), guaranteeRules())
}

func journalRules() []Mutant {
	return []Mutant{
		rule("name_reused", "a step name can be used twice", "internal/core/journal/step_replay.go", "if r.names[path] != 0 {", "if false {", "TestDo_MisusedNameFailsTheJob"),
		rule("float_numbers", "large integers are rounded", "work/internal/valuecheck/traits.go", "decoder.UseNumber()", "", "TestDo_ReturnsTheDecodedStoredValue"),
		rule("retry_extra", "a step gets one attempt too many", "internal/core/jobs/backoff.go", "retry.Attempts >= p.Attempts", "retry.Attempts > p.Attempts", "TestStepRetry_ExhaustsItsOwnAttempts"),
		rule("retry_unlimited", "a retry bypasses limit keys", "internal/core/jobs/backoff.go", "len(rules.WithoutHold(b.Job.LimitKeys)) > 0", "false", "TestStepRetry_ExhaustsItsOwnAttempts"),
		rule("backoff_woken", "any signal cuts a backoff short", "internal/core/jobs/suspension.go", "&& !signaled &&", "&& (signaled || true) &&", "TestStepRetry_SignalDoesNotShortenTheBackoff"),
		rule("signal_twice", "a recorded signal is consumed again", "internal/core/journal/step_index.go", "j.taken[numbered{e.Signal, e.Ordinal}] = true", "", "TestSignal_IsConsumedOnce"),
		rule("deadline_renewed", "resending a question extends its deadline", "internal/core/journal/waits.go", "return round > 1 &&", "return false &&", "TestQuestion_UndecodableAnswerIsAskedAgain"),
		rule("key_kept", "--from keeps the idempotency keys", "decide/continue_plan.go", `next.Discards = how.From != ""`, "next.Discards = false", "TestIdempotencyKey_ChangesOnlyWhenItsStepIsDiscarded"),
	}
}
