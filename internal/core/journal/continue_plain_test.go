package journal

import (
	"bytes"
	"fmt"
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// storedChildren are children that all exist, and of which none replaces another.
type storedChildren struct{}

func (storedChildren) SubmittedAfter(AwaitedFailure, map[string]uint64) bool { return false }
func (storedChildren) IsCleanup(string) bool                                 { return false }
func (storedChildren) Exists(string) bool                                    { return true }

// failedOf returns the record of a job that has failed of these causes.
func failedOf(causes ...Path) *registry.ProcessRecord {
	output := Failed("down", "")
	output.Raw = RawCauses(causes)
	return &registry.ProcessRecord{Status: registry.ProcessStatus{State: registry.StateFailed, AwaitOutput: &output}}
}

func planOf(t *testing.T, job *registry.ProcessRecord, how registry.Continuation, entries ...Entry) *Plan {
	t.Helper()
	return Continue(slices.Values(storedEvents(t, entries...)), job, how, 0, storedChildren{})
}

func storedEvents(t *testing.T, entries ...Entry) (events []*registry.ProcessEvent) {
	t.Helper()
	for i, entry := range entries {
		request, err := entry.Request()
		if err != nil {
			t.Fatal(err)
		}
		event := &registry.ProcessEvent{Sequence: uint64(i + 1), EventType: request.EventType, Payload: request.Payload}
		if request.Replay != nil {
			event.ReplayKey = request.Replay.Key
		}
		events = append(events, event)
	}
	return events
}

func keptSequences(p *Plan) (sequences []uint64) {
	for sequence, kept := range p.Events {
		if kept {
			sequences = append(sequences, sequence)
		}
	}
	return sequences
}

var (
	down       = &Error{Code: "down"}
	null       = registry.JSON("null")
	chargeStep = Entry{Kind: KindResult, Path: "charge", Value: null}
)

func traceNote(item string) Entry { return Entry{Kind: KindTrace, Trace: []string{item}} }

func TestContinueAfterACleanup(t *testing.T) {
	refund := Entry{Kind: KindResult, Path: "refund", Value: null, Cleanup: true}
	continued := failedOf()
	continued.PastLives = []registry.PastLife{{KeptEvents: 2}}
	for name, c := range map[string]struct {
		job      *registry.ProcessRecord
		how      registry.Continuation
		cleanup  Entry
		rejected bool
	}{
		"a step":               {failedOf(), registry.Continuation{}, refund, true},
		"a step that failed":   {failedOf(), registry.Continuation{}, Entry{Kind: KindRetry, Path: "refund", N: 1, Error: down, Cleanup: true}, true},
		"a child":              {failedOf(), registry.Continuation{}, Entry{Kind: KindSpawn, Path: "refund", Child: "c", Cleanup: true}, true},
		"from an earlier step": {failedOf(), registry.Continuation{From: "charge"}, refund, false},
		"from the end":         {failedOf(), registry.Continuation{From: FromEnd}, refund, false},
		"a restart":            {failedOf(), registry.Continuation{Restart: true}, refund, false},
		"kept by an operator":  {continued, registry.Continuation{}, refund, false},
	} {
		t.Run(name, func(t *testing.T) {
			unsafe := planOf(t, c.job, c.how, chargeStep, c.cleanup).Unsafe
			if rejected := unsafe != nil && unsafe.From == "refund"; rejected != c.rejected || !rejected && unsafe != nil {
				t.Errorf("the continue is unsafe because of %+v", unsafe)
			}
		})
	}
}

func TestContinue_TellsAnUndoFromACleanupOnThePathOfSuccess(t *testing.T) {
	cleanup := func(path Path) Entry { return Entry{Kind: KindResult, Path: path, Value: null, Cleanup: true} }
	failure := func(path Path, causes ...Path) Entry {
		return Entry{Kind: KindFailure, Path: path, Error: down, Causes: causes}
	}
	failedUndo := failure("release")
	failedUndo.Cleanup = true
	canceled := failedOf("ship")
	canceled.Runs.Cancellation = new(registry.Cancellation)
	for name, c := range map[string]struct {
		job     *registry.ProcessRecord
		entries []Entry
		undo    string
	}{
		"before the cause":           {failedOf("ship"), []Entry{cleanup("unlock"), failure("ship")}, ""},
		"before an inner cause":      {failedOf("o"), []Entry{cleanup("o/unlock"), failure("o/ship"), failure("o", "o/ship")}, ""},
		"in another item":            {failedOf("m/0/ship"), []Entry{failure("m/0/ship"), cleanup("m/1/unlock")}, ""},
		"in the same item":           {failedOf("m/0/ship"), []Entry{failure("m/0/ship"), cleanup("m/0/refund")}, "m/0/refund"},
		"after the map":              {failedOf("m/0/ship"), []Entry{failure("m/0/ship"), cleanup("refund")}, "refund"},
		"inside a step that failed":  {failedOf("o"), []Entry{cleanup("o/refund"), failure("o")}, "o/refund"},
		"the cause is in a cleanup":  {failedOf("release"), []Entry{cleanup("refund"), failedUndo}, "release"},
		"the job was canceled":       {canceled, []Entry{cleanup("refund"), failure("ship")}, "refund"},
		"no step has failed the job": {failedOf(), []Entry{cleanup("refund")}, "refund"},
	} {
		t.Run(name, func(t *testing.T) {
			unsafe := planOf(t, c.job, registry.Continuation{}, append([]Entry{chargeStep}, c.entries...)...).Unsafe
			if (unsafe != nil) != (c.undo != "") || unsafe != nil && unsafe.From != c.undo {
				t.Errorf("the continue is unsafe because of %+v, want %q", unsafe, c.undo)
			}
		})
	}
}

func TestContinueWithRepeatedWaits(t *testing.T) {
	spawn := Entry{Kind: KindSpawn, Path: "ship", Child: "c"}
	timeout := Entry{Kind: KindInterrupted, Path: "ship", Error: down, Deadline: true, Followed: true}
	again := Path("ship/work.await 2")
	failure := Entry{Kind: KindFailure, Path: again, Child: "c", Error: down}
	for name, c := range map[string]struct {
		job  *registry.ProcessRecord
		from string
		last Entry
		want string
	}{
		"the failure is the cause":     {failedOf(again), "", failure, "kept [1 2], failed [c], handled [], unread false"},
		"from the wait":                {failedOf(), again.String(), failure, "kept [1 2], failed [c], handled [], unread false"},
		"from the child":               {failedOf(), "ship", failure, "kept [1], failed [c], handled [], unread false"},
		"the failure was handled":      {failedOf(), FromEnd, failure, "kept [1 2 3], failed [], handled [c], unread false"},
		"the child succeeded":          {failedOf(), FromEnd, Entry{Kind: KindJoined, Path: again}, "kept [1 2 3], failed [], handled [], unread false"},
		"the job's end interrupted it": {failedOf(), FromEnd, Entry{Kind: KindInterrupted, Path: again, Error: down}, "kept [1 2], failed [], handled [], unread true"},
	} {
		t.Run(name, func(t *testing.T) {
			p := planOf(t, c.job, registry.Continuation{From: c.from}, spawn, timeout, c.last)
			got := fmt.Sprintf("kept %v, failed %v, handled %v, unread %v", keptSequences(p), p.FailedChildren, p.Handled, p.Spawned[0].Unread)
			if got != c.want || p.Unsafe != nil {
				t.Errorf("%s, unsafe %+v; want %s", got, p.Unsafe, c.want)
			}
		})
	}
}

func TestContinueWithTraceNotes(t *testing.T) {
	t.Run("they are cut by position", func(t *testing.T) {
		p := planOf(t, failedOf(), registry.Continuation{From: "charge"}, traceNote("c charge"), chargeStep, traceNote("c ship"))
		if kept := keptSequences(p); !slices.Equal(kept, []uint64{1}) || p.Kept() != nil || !slices.Equal(p.Discarded(), []string{"charge"}) {
			t.Errorf("it keeps %v, and shows %q and %q", kept, p.Kept(), p.Discarded())
		}
	})
	t.Run("the lost race of a kept step outlasts a gap", func(t *testing.T) {
		book := Entry{Kind: KindFailure, Path: "book", Error: down}
		p := planOf(t, failedOf("book"), registry.Continuation{}, chargeStep, book, traceNote("r! charge"), traceNote("r! book"), traceNote("c ship"))
		if kept := keptSequences(p); !slices.Equal(kept, []uint64{1, 3}) {
			t.Errorf("it keeps %v", kept)
		}
	})
	t.Run("they do not handle a child's failure", func(t *testing.T) {
		awaited := Entry{Kind: KindCounted, Name: "work.await c", N: 1, Value: registry.JSON(`{"type":"cancelled","message":""}`)}
		if p := planOf(t, failedOf(), registry.Continuation{}, awaited, traceNote("c ship")); !slices.Equal(p.FailedChildren, []string{"c"}) {
			t.Errorf("it continues %q", p.FailedChildren)
		}
	})
	t.Run("they do not split a group's failures", func(t *testing.T) {
		failed := func(name string) Entry { return Entry{Kind: KindFailure, Path: Path(name), Child: name, Error: down} }
		if p := planOf(t, failedOf(), registry.Continuation{}, failed("a"), traceNote("r a"), failed("b")); p.Unsafe == nil || p.Unsafe.From != "a" {
			t.Errorf("the continue is unsafe because of %+v", p.Unsafe)
		}
	})
}

func TestContinue_FindsTheIntactTrace(t *testing.T) {
	failure := Entry{Kind: KindFailure, Path: "book", Error: down}
	for name, test := range map[string]struct {
		second   Entry
		previous registry.PastLife
		want     uint64
	}{
		"nothing is discarded":           {chargeStep, registry.PastLife{}, 3},
		"a failure is discarded":         {failure, registry.PastLife{}, 1},
		"the handler was canceled":       {traceNote("x"), registry.PastLife{}, 1},
		"an earlier continue left a gap": {traceNote("r book"), registry.PastLife{KeptEvents: 2, IntactTrace: 1}, 1},
		"an earlier continue left none":  {chargeStep, registry.PastLife{KeptEvents: 2, IntactTrace: 1}, 3},
	} {
		t.Run(name, func(t *testing.T) {
			job := failedOf("book")
			job.PastLives = []registry.PastLife{test.previous}
			p := planOf(t, job, registry.Continuation{}, traceNote("c book"), test.second, traceNote("c ship"))
			if p.IntactTrace != test.want {
				t.Errorf("it is intact up to event %d, want %d", p.IntactTrace, test.want)
			}
		})
	}
}

func TestContinue_WithSeveralCauses(t *testing.T) {
	timeout := &Error{Code: "step_timeout"}
	failure := func(path, after Path, err *Error) Entry {
		return Entry{Kind: KindFailure, Path: path, After: after, Error: err}
	}
	retry := func(after Path) Entry {
		return Entry{Kind: KindRetry, Path: "b", N: 1, After: after, Error: timeout}
	}
	a := failure("a", "", down)
	for name, c := range map[string]struct {
		entries  []Entry
		rejected bool
	}{
		"the later one timed out":     {[]Entry{chargeStep, a, failure("b", "a", timeout)}, true},
		"it returned an error":        {[]Entry{chargeStep, a, failure("b", "a", down)}, true},
		"its first run timed out":     {[]Entry{chargeStep, a, retry("a"), failure("b", "a", down)}, true},
		"a deadline interrupted it":   {[]Entry{chargeStep, a, {Kind: KindInterrupted, Path: "b", After: "a", Error: down, Deadline: true}}, true},
		"it may be a fallback":        {[]Entry{a, failure("b", "a", timeout)}, true},
		"its name is a number":        {[]Entry{chargeStep, a, failure("4711", "a", timeout)}, true},
		"its scope is a number":       {[]Entry{chargeStep, failure("o/0/a", "", down), failure("o/1/b", "o/0/a", timeout)}, true},
		"it is in the same item":      {[]Entry{chargeStep, failure("m/0/a", "", down), failure("m/0/b", "m/0/a", timeout)}, true},
		"it is in a later map":        {[]Entry{chargeStep, a, failure("m/0/b", "a", timeout)}, true},
		"it is in another item":       {[]Entry{chargeStep, failure("m/0/a", "", timeout), failure("m/1/a", "m/0/a", timeout)}, false},
		"the budget denied it":        {[]Entry{chargeStep, a, failure("b", "a", &Error{Code: registry.FailureBudgetExhausted})}, false},
		"they ran in parallel":        {[]Entry{chargeStep, a, failure("b", "", timeout)}, false},
		"only its retry began later":  {[]Entry{chargeStep, retry(""), a, failure("b", "a", timeout)}, false},
		"it encloses the earlier one": {[]Entry{chargeStep, failure("b/a", "", down), failure("b", "b/a", timeout)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var causes []Path
			for _, entry := range c.entries {
				if entry.Failure() {
					causes = append(causes, entry.Path)
				}
			}
			job := failedOf()
			job.Status.AwaitOutput.Raw = RawCauses(causes, "m")
			if unsafe := planOf(t, job, registry.Continuation{}, c.entries...).Unsafe; (unsafe != nil) != c.rejected {
				t.Errorf("the continue is unsafe because of %+v", unsafe)
			}
		})
	}
}

func TestContinue_AfterAnItemOfAMapHasFailed(t *testing.T) {
	for path, rejected := range map[Path]bool{"m/1/a": false, "m/1/inner/0/a": false, "m/0/undo": true, "undo": true, "later/0/undo": true} {
		for _, next := range []Entry{{Kind: KindResult, Value: null}, {Kind: KindSpawn, Child: "c"}} {
			next.Path, next.After = path, "m/0/a"
			job := failedOf()
			job.Status.AwaitOutput.Raw = RawCauses([]Path{"m/0/a"}, "m", "later")
			p := planOf(t, job, registry.Continuation{}, Entry{Kind: KindFailure, Path: "m/0/a", Error: down}, next)
			if (p.Unsafe != nil) != rejected {
				t.Errorf("with a %s at %s, the continue is unsafe because of %+v", next.Kind, path, p.Unsafe)
			}
		}
	}
}

func TestContinue_DoesNotCopyValues(t *testing.T) {
	event := planOf(t, failedOf(), registry.Continuation{}, chargeStep).events[0]
	if at := bytes.Index(event.Payload, null); &event.Entry.Value[0] != &event.Payload[at] {
		t.Error("the plan holds a copy of the value")
	}
}

// outcomeOf describes a plan by the events that it keeps, or by the calls that make it unsafe.
func outcomeOf(p *Plan) string {
	if p.Unsafe != nil {
		return fmt.Sprintf("unsafe after %v, from %s", p.Unsafe.Later, p.Unsafe.From)
	}
	return fmt.Sprint("keeps ", keptSequences(p), p.FailedChildren)
}

// awaitedChild is what AwaitChild records of a child that has succeeded, or else was canceled.
func awaitedChild(id string, succeeded bool) Entry {
	output := registry.JSON(`{"type":"cancelled","message":""}`)
	if succeeded {
		output = registry.JSON(`{"type":"success","value":null}`)
	}
	return Entry{Kind: KindCounted, Name: rules.AwaitStep + id, N: 1, Value: output}
}

func TestContinue_WithoutTurns(t *testing.T) {
	failure := func(path Path, causes ...Path) Entry {
		return Entry{Kind: KindFailure, Path: path, Error: down, Causes: causes}
	}
	result := func(path, after Path) Entry { return Entry{Kind: KindResult, Path: path, Value: null, After: after} }
	interrupted := func(path Path, followed bool) Entry {
		return Entry{Kind: KindInterrupted, Path: path, Error: down, Followed: followed}
	}
	denied := func(path Path) Entry {
		return Entry{Kind: KindFailure, Path: path, Error: &Error{Code: registry.FailureBudgetExhausted}}
	}
	counted := func(name, value string) Entry {
		return Entry{Kind: KindCounted, Name: name, N: 1, Value: registry.JSON(value)}
	}
	retry := Entry{Kind: KindRetry, Path: "ship", N: 1, Error: down}
	spawn, childFailed := Entry{Kind: KindSpawn, Path: "vm", Child: "c"}, Entry{Kind: KindFailure, Path: "vm", Child: "c", Error: down}
	fallback := []Entry{failure("card"), result("wallet", "card")}
	refunded := []Entry{chargeStep, failure("ship"), result("refund", "ship")}
	for name, c := range map[string]struct {
		cause   Path
		how     registry.Continuation
		entries []Entry
		want    string
	}{
		"the innermost cause":                   {cause: "o", entries: []Entry{failure("card"), result("o/pack", ""), failure("o/ship"), failure("o", "o/ship")}, want: "keeps [1 2] []"},
		"a step that the cause has interrupted": {cause: "ship", entries: []Entry{failure("ship"), interrupted("invoice", false)}, want: "keeps [] []"},
		"the attempts of a step":                {cause: "ship", entries: []Entry{retry, failure("ship")}, want: "keeps [] []"},
		"every denial of a budget":              {cause: "a", entries: []Entry{denied("a"), denied("b")}, want: "keeps [] []"},
		"a refund":                              {cause: "ship", entries: refunded, want: "unsafe after [refund], from ship"},
		"a refund without an entry":             {entries: []Entry{chargeStep, interrupted("ship", true)}, want: "unsafe after [], from ship"},
		"from before a refund":                  {cause: "ship", how: registry.Continuation{From: "charge"}, entries: refunded, want: "keeps [] []"},
		"from between a payment and its refund": {cause: "ship", how: registry.Continuation{From: "ship"}, entries: refunded, want: "unsafe after [refund], from "},
		"from the end of a refund":              {cause: "ship", how: registry.Continuation{From: FromEnd}, entries: refunded, want: "keeps [1 3] []"},
		"an unknown cause":                      {entries: fallback, want: "unsafe after [wallet], from card"},
		"an unknown cause, with force":          {how: registry.Continuation{Force: true}, entries: fallback, want: "keeps [1 2] []"},
		"from a step with only retries":         {how: registry.Continuation{From: "ship"}, entries: []Entry{chargeStep, retry}, want: "keeps [1] []"},
		"from a failed child":                   {how: registry.Continuation{From: "vm"}, entries: []Entry{spawn, childFailed}, want: "keeps [1] [c]"},
		"a select that the cause has won":       {cause: "vm", entries: []Entry{spawn, childFailed, {Kind: KindSelected, Path: "work.select", Winner: "vm"}}, want: "keeps [1] [c]"},
		"an awaited child":                      {entries: []Entry{chargeStep, awaitedChild("c", false)}, want: "keeps [1] [c]"},
		"an awaited child with a fallback":      {entries: []Entry{awaitedChild("c", false), chargeStep}, want: "keeps [1 2] []"},
		"an expired question of Ask":            {entries: []Entry{counted(rules.QuestionStep+"ok?", "7"), counted(rules.AskedStep+"7", "0")}, want: "keeps [1] []"},
	} {
		t.Run(name, func(t *testing.T) {
			if got := outcomeOf(planOf(t, failedOf(c.cause), c.how, c.entries...)); got != c.want {
				t.Errorf("the plan %s, want %s", got, c.want)
			}
		})
	}
}

func TestContinueFrom_NamesTheStepAfterAChildsFailure(t *testing.T) {
	p := planOf(t, failedOf("vm"), registry.Continuation{From: "vm", Force: true},
		Entry{Kind: KindSpawn, Path: "vm", Child: "c"},
		Entry{Kind: KindFailure, Path: "vm", Child: "c", Error: down},
		Entry{Kind: KindResult, Path: "destroy", Value: null, After: "vm"})
	if p.AfterChild != "destroy" {
		t.Errorf("the step is %q", p.AfterChild)
	}
}

func TestContinueFrom_AnUnknownStep(t *testing.T) {
	if !planOf(t, failedOf(), registry.Continuation{From: "ship"}, chargeStep).NoSuchStep {
		t.Error("the step was found")
	}
}

func TestContinue_LeavesTheChildrenOfAnInterruptedGroup(t *testing.T) {
	p := planOf(t, failedOf(), registry.Continuation{From: FromEnd},
		Entry{Kind: KindSpawn, Path: "vm", Child: "c"},
		Entry{Kind: KindInterrupted, Path: "work.all vm", Error: down, Followed: true})
	if !slices.Equal(p.Handled, []string{"c"}) || p.Spawned[0].Unread {
		t.Errorf("the plan is %+v", p)
	}
}

func TestContinue_ChildThatWasCanceledForItsParentKeepsItsFailures(t *testing.T) {
	job := failedOf()
	job.Runs.Cancellation = &registry.Cancellation{ByParent: true}
	events := storedEvents(t, Entry{Kind: KindFailure, Path: "card", Error: down}, Entry{Kind: KindResult, Path: "wallet", Value: null, After: "card"})
	events = append(events, &registry.ProcessEvent{Sequence: 3, EventType: registry.EventCancelRequested})
	if got := outcomeOf(Continue(slices.Values(events), job, registry.Continuation{}, 0, storedChildren{})); got != "keeps [1 2] []" {
		t.Errorf("the plan %s", got)
	}
}
