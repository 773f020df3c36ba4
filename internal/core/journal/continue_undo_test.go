package journal

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	paid       = "result pay; turns pay; "
	shipFailed = "!failure ship; turns ship; "
	undoFailed = "failure undo cleanup; turns undo"
	refunded   = "result refund; turns refund"
)

func TestRerun_UndoKeepsItsCause(t *testing.T) {
	const undoRuns = "-failure undo cleanup; -turns undo"
	// "!" marks the verdict, and only the entries with "-" are discarded.
	for name, c := range map[string]struct{ names, obstacle, journal string }{
		"a failure":              {"undo", "undo", shipFailed + undoRuns + "; result refund; -turns refund"},
		"a cancellation":         {"undo", "undo", "!canceled work.cancel/1; turns work.cancel/1; !interrupted ship 1; " + undoRuns},
		"a timeout":              {"und*", "undo", "!fired work.timeout/t; turns work.timeout/t; !interrupted ship 1; " + undoRuns},
		"an error of its code":   {"undo", "undo", paid + undoRuns + "; result refund cleanup; -turns refund"},
		"an undo in the verdict": {"undo", "undo", shipFailed + "!" + undoRuns},
		"a later undo":           {"undo", "refund", shipFailed + refunded + "; " + undoRuns},
		"another failed undo":    {"undo", "undo", shipFailed + undoRuns + "; !failure refund; -turns refund"},
		"a later item's failure": {"undo", "refund", "failure ship; turns ship; !" + undoRuns + "; !failure ship2; -turns ship2"},
		"no obstacle":            {"undo", "", "failure ship; turns ship; !" + undoRuns + "; !failure ship2; -turns ship2"},
		"an undo that timed out": {"undo", "undo", shipFailed + "!-fired work.timeout/u; -turns work.timeout/u; !-interrupted undo 2 cleanup"},
		"an undo beside it":      {"undo b", "undo", shipFailed + undoRuns + "; !-interrupted b 2 cleanup"},
		"a named cancellation":   {"undo work.cancel/3", "undo", shipFailed + undoRuns + "; !-canceled work.cancel/3; -turns work.cancel/3"},
	} {
		t.Run(name, func(t *testing.T) {
			entries, verdict, _ := markedJournal(c.journal)
			_, _, want := markedJournal(strings.ReplaceAll(c.journal, "!", ""))
			p := planOf(t, endedWorkflow(c.obstacle, verdict...), rerunOf(c.names), entries...)
			if got := keptSequences(p); !slices.Equal(got, want) || p.RerunProblem != nil || p.Unsafe != nil || p.NewKeys || !p.UndoOnly {
				t.Errorf("kept %v, want %v: %+v", got, want, p)
			}
		})
	}
}

func TestRepair_NeedsAnOverrideAfterAPossibleUndo(t *testing.T) {
	from := func(step string) registry.Continuation { return registry.Continuation{From: step} }
	const (
		saga     = paid + shipFailed + refunded
		ownError = paid + "result check; turns check; result refund cleanup; turns refund"
		item0    = "!failure m/0/ship; turns m/0/ship; "
	)
	for name, c := range map[string]struct {
		how               registry.Continuation
		obstacle, journal string
		// want has the calls that the rejection names.
		want string
	}{
		"a plain continue":                    {registry.Continuation{}, "refund", saga, "[refund]"},
		"a restart":                           {registry.Continuation{Restart: true}, "refund", saga, "accepted"},
		"the failed step":                     {rerunOf("ship"), "refund", saga, "[refund]"},
		"the step and its undo":               {rerunOf("ship undo"), "undo", paid + shipFailed + undoFailed, "[undo]"},
		"a caught failure":                    {rerunOf("ship"), "pay", "failure mail; turns mail; " + paid + "failure ship; turns ship; " + refunded, "[refund]"},
		"the last call":                       {rerunOf("refund"), "refund", paid + shipFailed + "failure refund; turns refund", "accepted"},
		"a call without a verdict":            {rerunOf("ship"), "", paid + "failure ship; turns ship", "[]"},
		"a call that ended later":             {rerunOf("b"), "refund", saga + "; fired work.timeout/t; turns work.timeout/t; interrupted b 4", "[]"},
		"a timer that has fired":              {rerunOf("a t"), "", "timer t; !failure a; turns a; fired t; turns t; " + refunded, "[refund]"},
		"a parallel call":                     {rerunOf("ship"), "", shipFailed + "result mail; turns mail", "accepted"},
		"another item":                        {rerunOf("m/0/ship"), "m/1/refund", item0 + "!failure m/1/ship; turns m/1/ship; result m/1/refund cleanup; turns m/1/refund", "accepted"},
		"another item's own error":            {rerunOf("m/0/ship"), "", item0 + "result m/1/refund cleanup; turns m/1/refund", "[m/1/refund]"},
		"an own error after a caught failure": {rerunOf("m/0/ship"), "", "failure n/0/card; turns n/0/card; " + item0 + "result m/1/refund cleanup; turns m/1/refund", "[m/1/refund]"},
		"an own error in a canceled job":      {rerunOf("m/0/ship"), "m/1/refund", item0 + "!canceled work.cancel/2; turns work.cancel/2; result m/1/refund cleanup; turns m/1/refund", "[m/1/refund]"},
		"a step after the map":                {rerunOf("m/*"), "refund", item0 + refunded, "[refund]"},
		"from the failed step":                {from("ship"), "refund", saga, "[refund]"},
		"from the undo":                       {from("refund"), "refund", saga, "[refund]"},
		"from the first step":                 {from("pay"), "refund", saga, "accepted"},
		"from after a signal":                 {from("ship"), "refund", "listen s; signal s; received s; turns s; " + shipFailed + refunded, "[refund]"},
		"from before a cleanup":               {from("check"), "", ownError, "[refund]"},
		"from without a later call":           {from("label"), "", paid + "result label; turns label; !failure ship; turns ship", "accepted"},
		"from an item":                        {from("m/0"), "x", paid + item0 + "result m/1/ship; turns m/1/ship", "accepted"},
	} {
		t.Run(name, func(t *testing.T) {
			entries, verdict, _ := markedJournal(c.journal)
			job := endedWorkflow(c.obstacle, verdict...)
			got := "accepted"
			if unsafe := planOf(t, job, c.how, entries...).Unsafe; unsafe != nil {
				got = fmt.Sprint(unsafe.Later)
			}
			if got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			c.how.Force = true
			if p := planOf(t, job, c.how, entries...); p.Unsafe != nil || p.RerunProblem != nil {
				t.Errorf("with force: %+v", p)
			}
		})
	}
}

func TestRerun_WithdrawsAVerdictWithAnObstacleOnlyFromTheEnd(t *testing.T) {
	entries, verdict, _ := markedJournal(shipFailed + "failure hotel; turns hotel; " + refunded)
	for from, want := range map[string]string{"": "[hotel]", FromEnd: "[ship hotel]"} {
		how := registry.Continuation{Rerun: rerunOf("hotel").Rerun, From: from, Force: true}
		if got := fmt.Sprint(planOf(t, endedWorkflow("hotel", verdict...), how, entries...).Discarded()); got != want {
			t.Errorf("from %q: got %s, want %s", from, got, want)
		}
	}
}

func TestRerun_UndoReopensNoOtherCall(t *testing.T) {
	for journal, want := range map[string]string{
		shipFailed + undoFailed + "; !interrupted hotel 2":                         "hotel",
		shipFailed + undoFailed + "; !canceled work.cancel/3; turns work.cancel/3": "",
		shipFailed + undoFailed + "; !fired work.timeout/t; turns work.timeout/t":  "",
	} {
		entries, verdict, _ := markedJournal(journal)
		got := cmp.Or(planOf(t, endedWorkflow("undo", verdict...), rerunOf("undo"), entries...).RerunProblem, new(RerunProblem))
		if *got != (RerunProblem{Reopened: want}) {
			t.Errorf("%s: got %+v, want %s", journal, got, want)
		}
	}
}

func TestContinue_InheritsUndoOnlyUntilTheWorkflowHasEnded(t *testing.T) {
	entries := workflowEntries(paid + "result refund cleanup; failure mail; turns mail")
	for name, c := range map[string]struct {
		how     registry.Continuation
		verdict []uint64
		kept    uint64
		want    bool
	}{
		"a plain continue":             {want: true},
		"a pending undo":               {how: rerunOf("refund"), want: true},
		"an override":                  {how: registry.Continuation{Force: true}},
		"a restart":                    {how: registry.Continuation{Restart: true}},
		"a verdict":                    {verdict: []uint64{4}},
		"a verdict before a kept undo": {verdict: []uint64{4}, kept: 3, want: true},
	} {
		job := endedWorkflow("", c.verdict...)
		job.PastLives = []registry.PastLife{{KeptEvents: c.kept, UndoOnly: true}}
		if got := planOf(t, job, c.how, entries...).UndoOnly; got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestContinue_VerdictWithAPendingFallback(t *testing.T) {
	job := endedWorkflow("", 1, 4)
	job.PastLives = []registry.PastLife{{KeptEvents: 2}}
	entries := workflowEntries("failure card; result invoice; turns card; canceled work.cancel/2; turns work.cancel/2")
	if unsafe := planOf(t, job, registry.Continuation{}, entries...).Unsafe; unsafe == nil || !slices.Equal(unsafe.Later, []string{"invoice"}) {
		t.Errorf("got %+v", unsafe)
	}
}

func TestContinue_NamesFailedUndos(t *testing.T) {
	for text, want := range map[string]string{
		shipFailed + undoFailed + "; " + refunded:                 "[undo]",
		shipFailed + "!failure hotel; turns hotel; " + undoFailed: "[undo]",
		shipFailed + "failure undo; turns undo":                   "[undo]",
		shipFailed + "result undo cleanup; turns undo":            "[]",
		paid + shipFailed + "turns":                               "[]",
	} {
		entries, verdict, _ := markedJournal(text)
		unsafe := planOf(t, endedWorkflow("undo", verdict...), registry.Continuation{}, entries...).Unsafe
		if got := fmt.Sprint(unsafe.Undos); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
}
