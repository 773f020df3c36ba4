package journal

import (
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

// workflowEntries reads a journal such as "result a; turns a; interrupted b 1". The word "cleanup" at the
// end of an entry marks a call of a cleanup.
func workflowEntries(text string) (entries []Entry) {
	for line := range strings.SplitSeq(text, ";") {
		words := strings.Fields(line)
		e := Entry{Kind: Kind(words[0]), Value: registry.JSON("7"), N: 1, Cleanup: slices.Contains(words, "cleanup")}
		if len(words) > 1 {
			e.Path = Path(words[1])
		}
		switch e.Kind {
		case KindTurns:
			for _, word := range words[1:] {
				e.Inputs = append(e.Inputs, Path(word))
			}
		case KindInterrupted:
			e.Turn, _ = strconv.ParseUint(words[2], 10, 64)
		case KindSignal:
			e.Name = words[1]
		case KindReceived:
			e.Signal, e.Ordinal = words[1], 1
		case KindClosing:
			answer := null
			if e.Path == "unanswered" {
				answer = nil
			}
			e = *Closing(7, answer, 1)
		case KindAnswered:
			e.Question = 7
		case KindSpawn:
			e.Child = words[1]
		}
		if e.Failure() {
			e.Error = down
		}
		entries = append(entries, e)
	}
	return entries
}

func endedWorkflow(obstacle string, discard ...uint64) *registry.ProcessRecord {
	job := failedOf()
	job.Runs.Workflow = "python"
	AddVerdict(job.Status.AwaitOutput, discard, obstacle)
	return job
}

// markedJournal reads a journal in which "!" marks the entries of the verdict, and "-" the others that are
// discarded.
func markedJournal(text string) (entries []Entry, verdict, kept []uint64) {
	for i, line := range strings.Split(text, "; ") {
		if line[0] == '!' {
			verdict = append(verdict, uint64(i+1))
		} else if line[0] != '-' {
			kept = append(kept, uint64(i+1))
		}
	}
	return workflowEntries(strings.NewReplacer("!", "", "-", "").Replace(text)), verdict, kept
}

func TestContinueWorkflow_Discards(t *testing.T) {
	for name, c := range map[string]struct{ from, journal string }{
		"the verdict and the last calls": {"", "turns; -retry a; !failure a; result b; turns a b; !interrupted c 1; -turns"},
		"no handled failure":             {"", "retry a; failure a; turns a; !canceled work.cancel/2; turns work.cancel/2"},
		"nothing without a verdict":      {FromEnd, "failure a; turns a; interrupted b 1; -turns"},
		"no later result":                {FromEnd, "result a; !failure b; result c; -turns a b c; spawn d; result holdfast.defaults/work.x; -failure e; -turns e"},
		"later takes":                    {FromEnd, "!failure a; -turns a; -listen s; signal s; -received s; -turns s; question q; result q/send; closing; -answered q; -turns q"},
		"nothing of earlier turns":       {"b", "result a; turns a; spawn c; question q; result q/send; result holdfast.defaults/work.x; result d; -result b; -result e; -turns d b e; -signal s"},
		"pending results":                {"b", "-result x; -result y; result z; result a; turns a; -result b; -turns z b; -turns y"},
		"a pending result alone":         {"r", "result b; -result r; result a; turns a; turns b"},
		"a retried, pending result":      {"r", "-retry r; turns; result b; -result r; result a; turns a; turns b"},
		"a pending result's scope":       {"s", "result b; version s/v; -result s/r; result a; turns a; turns b"},
		"a pending wait":                 {"s", "-listen s; -signal s; -received s; -result later; result a; turns a"},
		"other pending waits":            {"a", "listen s; signal s; -received s; spawn c; -joined c; -result a; -turns a"},
		"an open question":               {"q", "-question q; -result q/send; -turns; -result a; -turns a"},
		"only later pending results":     {"r", "result earlier; -result r; -result later; result a; turns a"},
		"pending, then canceled":         {"r", "-result r; result a; turns a; -canceled work.cancel/2; -turns work.cancel/2"},
		"pending, then timed out":        {"r", "-result r; fired work.timeout/a; turns work.timeout/a; !fired work.timeout/b; -turns work.timeout/b"},
		"interruptions by their turns":   {"c", "result a; turns a; result b; -result c; -turns b c; interrupted x 1; -interrupted y 2"},
		"the input that gave up":         {"b", "result a; turns a; -fired work.timeout/0.0; -turns work.timeout/0.0; -interrupted b 2"},
		"from the second listing":        {"a", "turns a; result b; turns b; -continued work.continue/3; -result a; -turns work.continue/3 a"},
		"a scope":                        {"s", "version s/v; -timer s/t; result a; turns a; -result s/2; -turns s/2; -result s/1; -turns s/1"},
		"an open wait":                   {"s", "result a; turns a; -listen s; spawn c; -turns; -result b; -turns b"},
		"the named signal":               {"s", "-listen s; -signal s; signal s; result a; turns a; -received s; -turns s"},
		"the named question":             {"q", "-question q; -result q/send; -closing; -answered q; -turns q"},
		"a completed child":              {"c", "-spawn c; spawn d; -joined c; -turns c"},
		"only a child's failure":         {"c", "spawn c; -failure c; -turns c"},
	} {
		t.Run(name, func(t *testing.T) {
			entries, verdict, want := markedJournal(c.journal)
			p := planOf(t, endedWorkflow("", verdict...), registry.Continuation{From: c.from, Force: c.from != ""}, entries...)
			if got := keptSequences(p); !slices.Equal(got, want) || p.Unsafe != nil {
				t.Errorf("kept %v, want %v; unsafe: %v", got, want, p.Unsafe)
			}
			if p.NewKeys != (c.from != "" && c.from != FromEnd) {
				t.Errorf("NewKeys is %v", p.NewKeys)
			}
		})
	}
}

func TestContinueWorkflow_FromInheritedSpawn(t *testing.T) {
	const payment = "result pay; turns pay"
	for name, c := range map[string]struct {
		later             string
		intact, inherited uint64
		kept              []uint64
	}{
		"without its write":      {payment, 0, 1, []uint64{2, 3}},
		"then canceled":          {payment + "; canceled work.cancel/2; turns work.cancel/2", 0, 1, []uint64{2, 3}},
		"twice":                  {"continued work.continue/1; turns work.continue/1; " + payment, 0, 5, []uint64{2, 3, 4, 5}},
		"with its write":         {payment, 0, 3, nil},
		"not inherited":          {payment, 0, 0, nil},
		"after a plain continue": {payment, 1, 1, nil},
	} {
		entries := workflowEntries("spawn report; " + c.later)
		job := endedWorkflow("")
		job.PastLives = []registry.PastLife{{IntactTrace: c.intact, KeptEvents: c.inherited}}
		p := planOf(t, job, registry.Continuation{From: "report"}, entries...)
		if got := keptSequences(p); !slices.Equal(got, c.kept) {
			t.Errorf("%s: kept %v, want %v", name, got, c.kept)
		}
	}
}

func TestContinueWorkflow_SpawnAfterARepairHasNotMoved(t *testing.T) {
	job := endedWorkflow("")
	job.PastLives = []registry.PastLife{{KeptEvents: 5}}
	entries := workflowEntries("continued work.continue/1; spawn report; turns work.continue/1; result pay; turns pay")
	if kept := keptSequences(planOf(t, job, registry.Continuation{From: "report"}, entries...)); len(kept) > 0 {
		t.Errorf("kept %v", kept)
	}
}

func TestContinueWorkflow_RecordsWhereEntriesHaveMoved(t *testing.T) {
	entries := workflowEntries("signal s; result a; turns a; failure b; turns b; spawn report; turns")
	for name, c := range map[string]struct {
		from     string
		previous registry.PastLife
		intact   uint64
	}{
		"no cut":          {intact: 5},
		"a cut":           {from: FromEnd, intact: 3},
		"an earlier cut":  {previous: registry.PastLife{IntactTrace: 1, KeptEvents: 2}, intact: 1},
		"continue-as-new": {previous: registry.PastLife{AsNew: true, KeptEvents: 1}, intact: 5},
	} {
		job := endedWorkflow("", 4)
		job.PastLives = []registry.PastLife{c.previous}
		if got := planOf(t, job, registry.Continuation{From: c.from}, entries...).IntactTrace; got != c.intact {
			t.Errorf("%s: %d events are intact, want %d", name, got, c.intact)
		}
	}
}

func TestContinueWorkflow_FromKeptResultKeepsWhatTheRepairHasRun(t *testing.T) {
	job := endedWorkflow("")
	job.PastLives = []registry.PastLife{{KeptEvents: 2}}
	entries := workflowEntries("result notify1; result notify2; result pay1; turns pay1; result pay2")
	p := planOf(t, job, registry.Continuation{From: "notify1"}, entries...)
	if kept := keptSequences(p); !slices.Equal(kept, []uint64{3, 4, 5}) {
		t.Errorf("kept %v", kept)
	}
}

func TestContinueWorkflow_Children(t *testing.T) {
	entries := workflowEntries("spawn a; spawn b; spawn c; failure a; failure b; turns a b; spawn refund")
	p := planOf(t, endedWorkflow("refund", 5), registry.Continuation{}, entries...)
	if u := p.Unsafe; u == nil || !slices.Equal(u.Later, []string{"refund"}) {
		t.Errorf("unsafe: %+v", u)
	}
	if !slices.Equal(p.Handled, []string{"a"}) || !slices.Equal(p.FailedChildren, []string{"b"}) {
		t.Errorf("handled %v, failed %v", p.Handled, p.FailedChildren)
	}
	if !p.Spawned[2].Unread || p.Spawned[2].Late || !p.Spawned[3].Late {
		t.Errorf("spawned: %+v", p.Spawned)
	}
}

func TestContinueWorkflow_Reopens(t *testing.T) {
	entries := workflowEntries("result a; turns a; interrupted kept 1; failure b; turns b; interrupted dropped 2")
	for _, from := range []string{"", FromEnd, "b"} {
		p := planOf(t, endedWorkflow("", 4, 6), registry.Continuation{From: from}, entries...)
		for step, want := range map[Path]bool{"kept": false, "dropped": true, "unrecorded": from == "b"} {
			if p.Reopens(step) != want {
				t.Errorf("from %q: Reopens(%q) is not %v", from, step, want)
			}
		}
	}
}

func TestContinueWorkflow_OversizedVerdictNeedsFrom(t *testing.T) {
	job := endedWorkflow("", append(slices.Repeat([]uint64{math.MaxUint64}, 5*MaxWithdrawn), 1)...)
	if err := registry.CheckJSON("raw", job.Status.AwaitOutput.Raw); err != nil {
		t.Fatal(err)
	}
	entries := workflowEntries("failure a; turns a; failure b; result c; turns b c")
	if planOf(t, job, registry.Continuation{}, entries...).Unsafe == nil {
		t.Error("a plain continue is allowed")
	}
	if kept := keptSequences(planOf(t, job, registry.Continuation{From: FromEnd}, entries...)); !slices.Equal(kept, []uint64{4}) {
		t.Errorf("kept %v", kept)
	}
}
