package journal

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// endedPlainJob returns the record of a plain job that has recorded turns.
func endedPlainJob(cause Path, obstacle string, discard ...uint64) *registry.ProcessRecord {
	job := failedOf(cause)
	job.Runs.Journal = registry.JournalTurns
	AddVerdict(job.Status.AwaitOutput, discard, obstacle)
	return job
}

func TestContinue_WithoutARehearsal(t *testing.T) {
	const canceled = "canceled work.cancel/2; turns work.cancel/2"
	for name, c := range map[string]struct {
		cause         Path
		journal, want string
	}{
		"a cause":                        {"ship", paid + "!failure ship; turns ship", "keeps [1 2 4] []"},
		"a cause after a fallback":       {"ship", "failure card; turns card; " + paid + "!failure ship; turns ship", "keeps [1 2 3 4 6] []"},
		"a cancellation":                 {"", paid + "!" + canceled + "; !interrupted ship 2", "keeps [1 2 4] []"},
		"an expired question":            {"", "question q; !expired q; turns q", "keeps [1 3] []"},
		"a failure that is no cause":     {"", paid + "!failure ship; turns ship", "unsafe after [], from ship"},
		"a failure without a verdict":    {"", paid + "failure ship; turns ship; " + refunded, "unsafe after [refund], from ship"},
		"a timeout without a verdict":    {"", paid + "fired work.timeout/t; turns work.timeout/t; interrupted ship 2", "unsafe after [], from ship"},
		"a cleanup that was cut off":     {"", paid + canceled, "unsafe after [], from "},
		"a cleanup before its own error": {"", paid + "result refund cleanup; turns refund; result mail; turns mail", "unsafe after [refund], from refund"},
		"a cleanup before the cause":     {"ship", "result unlock cleanup; turns unlock; !failure ship; turns ship", "keeps [1 2 4] []"},
	} {
		t.Run(name, func(t *testing.T) {
			entries, verdict, _ := markedJournal(c.journal)
			if got := outcomeOf(planOf(t, endedPlainJob(c.cause, "", verdict...), registry.Continuation{}, entries...)); got != c.want {
				t.Errorf("the plan %s, want %s", got, c.want)
			}
		})
	}
}

func TestContinue_FinishesAnUndoOfAPlainJobThatWasCutOff(t *testing.T) {
	job := endedPlainJob("", "")
	job.PastLives = []registry.PastLife{{UndoOnly: true, KeptEvents: 4}}
	p := planOf(t, job, registry.Continuation{}, workflowEntries(paid+"failure ship; turns ship")...)
	if p.Unsafe != nil || !p.UndoOnly {
		t.Errorf("the plan is %+v", p)
	}
}

func TestContinue_AfterAnAdoption(t *testing.T) {
	// An older worker has stored the first three outcomes, of which the first is that of a counted step.
	entries := workflowEntries("result charge; failure ship; result refund; turns charge ship refund; failure mail; turns mail")
	entries[0].Kind, entries[0].Name = KindCounted, "charge"
	entries[3].Adopted = true
	for name, c := range map[string]struct {
		how  registry.Continuation
		want string
	}{
		"a later cause":           {registry.Continuation{}, "keeps [1 2 3 4 6] []"},
		"from the counted step":   {registry.Continuation{From: "charge"}, "keeps [] []"},
		"from before an undo":     {registry.Continuation{From: "ship"}, "unsafe after [refund mail], from "},
		"from an adopted outcome": {registry.Continuation{From: "refund", Force: true}, "keeps [1 2] []"},
		"a rerun before an undo":  {rerunOf("ship"), "unsafe after [refund mail], from "},
	} {
		t.Run(name, func(t *testing.T) {
			if got := outcomeOf(planOf(t, endedPlainJob("mail", "", 5), c.how, entries...)); got != c.want {
				t.Errorf("the plan %s, want %s", got, c.want)
			}
		})
	}
}

func TestContinue_WithdrawsTheLastFailuresOfAwaitChild(t *testing.T) {
	awaited := func(id string, succeeded bool) []Entry {
		input := Path("").Child(rules.AwaitStep + id)
		return []Entry{awaitedChild(id, succeeded), {Kind: KindTurns, Inputs: []Path{input}}}
	}
	step := workflowEntries("result pay; turns pay")
	for name, c := range map[string]struct {
		entries []Entry
		want    string
	}{
		"the last call":    {slices.Concat(step, awaited("a", false)), "keeps [1 2] [a]"},
		"before a sibling": {slices.Concat(awaited("a", false), awaited("b", true), awaited("c", false)), "keeps [3] [c a]"},
		"before a step":    {slices.Concat(awaited("a", false), step), "keeps [1 2 3 4] []"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := outcomeOf(planOf(t, endedPlainJob("", ""), registry.Continuation{}, c.entries...)); got != c.want {
				t.Errorf("the plan %s, want %s", got, c.want)
			}
		})
	}
}

func TestContinueFrom_PlacesAnImpliedOutcomeAtItsGroup(t *testing.T) {
	entries := workflowEntries("spawn vm; result charge; joined; result mail; joined vm; turns charge vm mail")
	entries[2].Path = "work.all vm"
	entries[4].Adopted, entries[5].Adopted = true, true
	for from, want := range map[string]string{"mail": "keeps [1 2 3] []", "vm": "keeps [2] []"} {
		if got := outcomeOf(planOf(t, endedPlainJob("", ""), registry.Continuation{From: from}, entries...)); got != want {
			t.Errorf("from %s, the plan %s, want %s", from, got, want)
		}
	}
}
