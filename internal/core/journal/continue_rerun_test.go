package journal

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func rerunOf(names string) registry.Continuation {
	return registry.Continuation{Rerun: &registry.Rerun{Names: strings.Fields(names)}}
}

func TestRerun_Discards(t *testing.T) {
	const cut = "-failure a; -turns a; "
	for name, c := range map[string]struct{ names, journal string }{
		"a pattern":                    {"p*", "result p1; turns p1; -retry p2; -failure p2; -turns p2; result p3; -turns p3; -failure p4; -turns p4"},
		"no other failure":             {"a", "failure x; turns x; " + cut + "retry y; failure y; -turns y; question q; result q/send; closing unanswered; expired q; -turns q"},
		"an earlier verdict":           {"a", "!failure v; -turns v; " + cut + "!interrupted i 2"},
		"a later verdict":              {"a", cut + "!canceled work.cancel/2; -turns work.cancel/2; !interrupted i 2"},
		"a later result":               {"a r", cut + "-result r; -turns r; result s; -turns s"},
		"a result after the verdict":   {"r", "!failure v; -turns v; -result r; -turns r"},
		"a pending result":             {"r", "-result r; result s; result a; turns a"},
		"a pending failure":            {"f", "-failure f; failure g; result a; turns a"},
		"a second failure and a stall": {"a r", "result b; -result r; continued work.continue/1; turns work.continue/1; " + cut + "-turns b"},
		"no outcome of a wait":         {"a", cut + "timer t; listen s; spawn c; signal s; fired t; received s; joined c; -turns t s c"},
		"the loser of a race":          {"a", cut + "timer t; -listen s; fired t; -turns t; -interrupted s 2; signal s"},
		"a named timer":                {"a t", "-timer t; " + cut + "-fired t; -turns t"},
		"the timeout of a named step":  {"b", "result x; turns x; -fired work.timeout/t; -turns work.timeout/t; -interrupted b 2; result y; -turns y"},
		"a named timeout":              {"a work.timeout/*", cut + "spawn c; -fired work.timeout/t; -turns work.timeout/t"},
		"no loser before the cut":      {"a*", "result x; turns x; interrupted a1 1; " + cut + "-turns"},
		"an expired question":          {"q", "question q; -result q/send; -closing unanswered; -expired q; -turns q"},
		"the timers of a race":         {"m/* m/1/t", "timer m/0/t; -timer m/1/t; timer m/1/later; -turns; -failure m/1/a; -turns m/1/a"},
		"a name with a slash":          {"a/b", "-failure a%2Fb; -turns a%2Fb"},
	} {
		t.Run(name, func(t *testing.T) {
			entries, verdict, want := markedJournal(c.journal)
			how := rerunOf(c.names)
			how.Force = true
			p := planOf(t, endedWorkflow("", verdict...), how, entries...)
			if got := keptSequences(p); !slices.Equal(got, want) || p.RerunProblem != nil || p.Unsafe != nil || p.NewKeys {
				t.Errorf("kept %v, want %v; problem: %+v; unsafe: %v; new keys: %v", got, want, p.RerunProblem, p.Unsafe, p.NewKeys)
			}
		})
	}
}

func TestRerun_Problems(t *testing.T) {
	const failed, timedOut = "failure a; turns a; ", "fired work.timeout/t; turns work.timeout/t"
	for name, c := range map[string]struct {
		names, journal string
		want           RerunProblem
	}{
		"a pattern for results":     {"a r*", failed + "result r; turns r", RerunProblem{Unmatched: "r*"}},
		"a scope":                   {"s", "failure s/a; turns s/a", RerunProblem{Unmatched: "s"}},
		"a completed child":         {"a c", failed + "spawn c; joined c; turns c", RerunProblem{Unmatched: "c"}},
		"a send":                    {"q/send", "question q; result q/send", RerunProblem{Unmatched: "q/send"}},
		"a timeout by accident":     {"*/t", timedOut, RerunProblem{Unmatched: "*/t"}},
		"a result before the cut":   {"a r", "result r; turns r; failure a; turns a", RerunProblem{ActedOn: "r"}},
		"a result without a cut":    {"r", failed + "result r; turns r", RerunProblem{ActedOn: "r"}},
		"a loser without a cut":     {"b", "result r; turns r; interrupted b 1", RerunProblem{ActedOn: "b"}},
		"a step that timed out":     {"a", failed + timedOut + "; interrupted b 2", RerunProblem{Reopened: "b"}},
		"a wait that timed out":     {"a", failed + "listen s; " + timedOut + "; interrupted s 2", RerunProblem{Reopened: "s"}},
		"a future that timed out":   {"a", failed + "spawn c; " + timedOut, RerunProblem{Reopened: "work.timeout/t"}},
		"a wait around the failure": {"a", "timer t; " + failed + "result b; turns b; interrupted t 2", RerunProblem{Reopened: "t"}},
		"a step that lost":          {"a", failed + "result r; turns r; interrupted b 2", RerunProblem{Reopened: "b"}},
	} {
		got := planOf(t, endedWorkflow(""), rerunOf(c.names), workflowEntries(c.journal)...).RerunProblem
		if got == nil || *got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestContinue_FindsOverdueTimers(t *testing.T) {
	for text, want := range map[string]bool{
		"timer t; !failure m/1/a; turns m/1/a":           true,
		"timer t; !failure a; turns a; fired t; turns t": true,
		"timer t; fired t; turns t; !failure a; turns a": false,
		"!failure a; turns a; timer t; turns":            false,
		"timer m/0/t; !failure m/1/a; turns m/1/a":       false,
		"!failure a; timer t; turns a":                   true,
		"!failure a; timer t; fired t; turns a; turns t": false,
		"timer t; failure a; turns a":                    false,
	} {
		entries, verdict, _ := markedJournal(text)
		p := planOf(t, endedWorkflow("", verdict...), registry.Continuation{}, entries...)
		p.nowMs = 1
		if overdue := p.OverdueTimers(); (overdue != nil) != want {
			t.Errorf("%s: got %q", text, overdue)
		}
	}
}

func TestRerun_Patterns(t *testing.T) {
	for pattern, want := range map[string]bool{
		"m/12/pay": true, "m/*": true, "*/pay": true, "m*1*2*y": true, "m/12/pay**": true,
		"m": false, "pay": false, "m/1?/pay": false, "m*2*1*y": false, "m/12/p*pay": false, "12*": false,
	} {
		if matchesParts("m/12/pay", strings.Split(pattern, "*")) != want {
			t.Errorf("%q: want %v", pattern, want)
		}
	}
}

func TestRerun_RecordsWhereEntriesHaveMoved(t *testing.T) {
	entries := workflowEntries("result a; turns a; failure b; turns b; failure c; turns c; spawn report; turns")
	if got := planOf(t, endedWorkflow(""), rerunOf("b"), entries...).IntactTrace; got != 2 {
		t.Errorf("%d events are intact", got)
	}
}

func TestSummary_Counts(t *testing.T) {
	const loop = "result a; turns a; retry b; failure b; turns b; failure c; turns c; result r; turns r"
	const waits = "!failure a; turns a; spawn c; listen s; signal s; question q; result q/send; closing; joined c; received s; answered q; turns c s q"
	for name, c := range map[string]struct {
		how     registry.Continuation
		journal string
		// want has the discarded calls, the finished and the failed among them, the kept ones, and the failures that stay.
		want     string
		warnings []string
	}{
		"nothing":             {registry.Continuation{}, loop, "[] 0 0 2 [b c]", []string{`--rerun with its name: "b", "c".`}},
		"nothing to name":     {registry.Continuation{}, "result a; turns a; turns", "[] 0 0 1 []", nil},
		"the loser of a race": {registry.Continuation{}, "result a; turns a; interrupted b 1", "[] 0 0 2 []", nil},
		"a cancellation":      {registry.Continuation{}, "!canceled work.cancel/1; turns work.cancel/1", "[] 0 0 0 []", nil},
		"a failure":           {rerunOf("b"), loop, "[b] 0 1 2 [c]", nil},
		"the last call":       {rerunOf("b"), "result a; turns a; failure b; turns b", "[b] 0 1 1 []", nil},
		"a second time":       {rerunOf("b"), "result r; failure b; turns b; turns r", "[b] 0 1 1 []", nil},
		"a finished step":     {rerunOf("c r"), loop, "[c r] 1 1 1 [b]", nil},
		"from":                {registry.Continuation{From: "b"}, loop, "[b c r] 1 2 1 []", nil},
		"waits that recur":    {registry.Continuation{From: FromEnd}, waits, "[a] 0 1 3 []", nil},
		"a fired timer":       {rerunOf("a t"), "timer t; failure a; turns a; fired t; turns t", "[t a] 1 1 0 []", nil},
		"a kept answer":       {rerunOf("a"), waits, "[a] 0 1 3 []", nil},
		"restart":             {registry.Continuation{Restart: true}, waits, "[a c s q] 3 1 0 []", nil},
	} {
		entries, verdict, _ := markedJournal(c.journal)
		s := planOf(t, endedWorkflow("", verdict...), c.how, entries...).Summary()
		got := fmt.Sprint(s.DiscardedNames, s.DiscardedFinished, s.DiscardedFailures, s.Kept, s.KeptFailureNames)
		if got != c.want || !slices.EqualFunc(s.Warnings, c.warnings, strings.Contains) {
			t.Errorf("%s: got %s with %q, want %s with %q", name, got, s.Warnings, c.want, c.warnings)
		}
	}
}

func TestSummary_CountsBeyondItsLists(t *testing.T) {
	var entries []Entry
	for i := range 150 {
		text := fmt.Sprintf("failure a/%[1]d; failure b/%[1]d; result c/%[1]d; turns a/%[1]d b/%[1]d c/%[1]d", i)
		entries = append(entries, workflowEntries(text)...)
	}
	s := planOf(t, endedWorkflow(""), rerunOf("a/*"), entries...).Summary()
	got := fmt.Sprint(s.Discarded, s.KeptFailures, s.Kept, len(s.DiscardedNames), len(s.KeptFailureNames))
	if got != "150 150 150 100 100" {
		t.Errorf("got %s", got)
	}
}

func TestSummary_ReopenedQuestion(t *testing.T) {
	want := []registry.ReopenedQuestion{{Name: "q", Approvers: []string{"token/finance"}}}
	entries := workflowEntries("question q; result q/send; closing unanswered; expired q; turns q")
	entries[0].Prompt = &Prompt{Approvers: want[0].Approvers}
	s := planOf(t, endedWorkflow(""), rerunOf("q"), entries...).Summary()
	if s.Reopened != 1 || s.Discarded != 1 || !reflect.DeepEqual(s.Questions, want) {
		t.Errorf("got %+v", s)
	}
}

func TestRerun_LateChildren(t *testing.T) {
	entries := workflowEntries("spawn early; failure a; turns a; spawn named; failure named; turns named; spawn refund")
	spawned := planOf(t, endedWorkflow(""), rerunOf("a named"), entries...).Spawned
	if spawned[0].Late || spawned[1].Late || !spawned[2].Late {
		t.Errorf("spawned: %+v", spawned)
	}
}

func TestContinue_StartTime(t *testing.T) {
	job := endedWorkflow("")
	job.PastLives = []registry.PastLife{{KeptEvents: 1, WorkflowStartedMs: 7}}
	if got := planOf(t, job, registry.Continuation{}, workflowEntries("result b")...).WorkflowStartedMs; got != 7 {
		t.Errorf("a job that was canceled right after a rerun starts at %d", got)
	}
}
