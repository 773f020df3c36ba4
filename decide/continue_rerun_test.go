package decide

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func rerunOf(names ...string) registry.Continuation {
	return registry.Continuation{Rerun: &registry.Rerun{Names: names}}
}

func forcedRerunOf(names ...string) registry.Continuation {
	return registry.Continuation{Rerun: &registry.Rerun{Names: names}, Force: true}
}

func failureAt(path journal.Path, child string) journal.Entry {
	return journal.Entry{Kind: journal.KindFailure, Path: path, Child: child, Error: &journal.Error{Code: "down"}}
}

// failWorkflow adds a workflow that gets these outcomes, and then fails without a verdict.
func (f family) failWorkflow(id string, outcomes ...journal.Entry) {
	f.Helper()
	f.runWorkflow(id, outcomes...)
	f.fail(id)
}

func (f family) runWorkflow(id string, outcomes ...journal.Entry) {
	f.Helper()
	f.add(id, "flow", "", nil)
	claimed, err := f.ClaimNext(f.Context(), registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}, TTLMs: 1000, Limit: 1, Start: true,
		Kinds: []string{"flow"}, Workflows: []registry.WorkflowHandler{{Kind: "flow", Language: "go", Version: 1}},
	})
	f.must(nil, err)
	for i, outcome := range outcomes {
		if outcome.Child != "" {
			f.add(outcome.Child, "leaf", id, &registry.ParentLink{Name: outcome.Path.String()})
			f.record(id, journal.Entry{Kind: journal.KindSpawn, Path: outcome.Path, Child: outcome.Child})
			f.fail(outcome.Child)
		}
		f.record(id, outcome)
		turns := journal.WorkflowFields{Write: uint64(i + 1), Inputs: []journal.Path{outcome.Path}, StartedMs: 7}
		f.record(id, journal.Entry{Kind: journal.KindTurns, WorkflowFields: turns})
	}
	f.must(nil, f.CompleteProcessLease(f.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claimed[0].Lease.LeaseToken}))
}

func TestRerun_Rejections(t *testing.T) {
	f := newFamily(t)
	f.add("plain", "plain", "", nil)
	f.fail("plain")
	f.failWorkflow("flow", journal.Entry{Kind: journal.KindResult, Path: "pay 1", Value: registry.JSON("1")},
		failureAt("pay 2", ""), journal.Entry{Kind: journal.KindFired, Path: "work.timeout/t"})
	for _, c := range []struct {
		id   string
		how  registry.Continuation
		want string
	}{
		{"plain", rerunOf("pay"), "--rerun does not apply"},
		{"flow", rerunOf("pya 2"), `Recorded failures: "pay 2"`},
		{"flow", rerunOf("pay 1"), "needs no repair, so leave it out. Otherwise, use --from 'pay 1'"},
		{"flow", rerunOf("pay 2"), `add --force. --force would also reopen "work.timeout/t"`},
		{"flow", rerunOf("**"), "matches every failure"},
		{"flow", rerunOf(), "has no names"},
		{"flow", rerunOf(""), "must not be empty"},
		{"flow", rerunOf(slices.Repeat([]string{"a"}, registry.MaxRerunNames+1)...), "over the limit"},
		{"flow", registry.Continuation{Rerun: rerunOf("a").Rerun, From: "a"}, "only one of them"},
		{"flow", registry.Continuation{Rerun: rerunOf("a").Rerun, Restart: true}, "only one of them"},
	} {
		if _, err := f.ContinueProcess(t.Context(), c.id, c.how); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
	record, err := f.ContinueProcess(t.Context(), "flow", forcedRerunOf("pay 2"))
	f.must(nil, err)
	if past := record.PastLives[0]; past.KeptEvents != 2 || past.Epoch != past.Life {
		t.Errorf("the advice has not kept the first payment and the keys: %+v", past)
	}
	if _, err := f.ContinueProcess(t.Context(), "flow", rerunOf("pay 2")); !strings.Contains(fmt.Sprint(err), "cancel --force") {
		t.Errorf("for an unfinished job: %v", err)
	}
}

func TestPreviewContinue_NewKeysWithoutEntries(t *testing.T) {
	f := newFamily(t)
	f.failWorkflow("flow")
	for _, how := range []registry.Continuation{{}, {From: journal.FromEnd}, {Restart: true}} {
		preview, err := f.PreviewContinue(t.Context(), "flow", how)
		f.must(nil, err)
		if preview.Plan.NewKeys != how.Restart {
			t.Errorf("%+v: got %+v", how, preview.Plan)
		}
	}
}

func TestRerun_ContinuesOnlyNamedChildren(t *testing.T) {
	f := newFamily(t)
	f.failWorkflow("flow", failureAt("pay 1", "a"), failureAt("card", "b"), failureAt("pay 2", "c"))
	preview, err := f.PreviewContinue(t.Context(), "flow", forcedRerunOf("pay *"))
	f.must(nil, err)
	if got := fmt.Sprint(preview.ChildIDs, preview.Handled, preview.Plan.KeptFailureNames); got != "[a c] [b] [card]" {
		t.Errorf("got %s", got)
	}
}

func TestRerun_InBulk(t *testing.T) {
	f := newFamily(t)
	f.failWorkflow("a", failureAt("pay 1", ""), failureAt("card", ""))
	f.failWorkflow("b", failureAt("card", ""))
	bulk, err := f.StartBulk(t.Context(), registry.BulkSpec{
		Action: registry.BulkContinue, Filter: registry.ProcessListFilter{Kind: "flow"}, Rerun: rerunOf("pay *").Rerun, Force: true,
	})
	for next := time.Duration(0); next == 0 && err == nil; {
		next, err = f.RunBulks(t.Context())
	}
	f.must(nil, err)
	bulk, err = f.GetBulk(t.Context(), bulk.ID)
	f.must(nil, err)
	if fmt.Sprint(bulk.Done, bulk.Refused) != "1 [{no_such_step 1}]" || !strings.Contains(bulk.Description, `rerun "pay *"`) {
		t.Errorf("got %+v", bulk)
	}
	if kept := journal.LastContinue(f.log.machine.Process("a")).KeptEvents; kept != 1 {
		t.Errorf("%d events are kept, want only the other failure", kept)
	}
}

// failWithVerdict is failWorkflow for a workflow whose first outcome has failed it, and had no effect on the others.
func (f family) failWithVerdict(id string, outcomes ...journal.Entry) {
	f.Helper()
	f.runWorkflow(id, outcomes...)
	output := registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"}
	journal.AddVerdict(&output, []uint64{1}, "")
	f.must(f.CompleteProcess(f.Context(), id, output, nil))
}

var mailResult = journal.Entry{Kind: journal.KindResult, Path: "mail", Value: registry.JSON("1")}

func (f family) wantForcible(id string, how registry.Continuation, text string) {
	f.Helper()
	_, err := f.ContinueProcess(f.Context(), id, how)
	if rejection, ok := errors.AsType[*registry.Error](err); !ok || rejection.Fields.Field != "force" || !strings.Contains(err.Error(), text) {
		f.Fatalf("got %v, want %q", err, text)
	}
	how.Force = true
	f.must(f.PreviewContinue(f.Context(), id, how))
}

func TestRerun_StepWhoseRowMayBeDeleted(t *testing.T) {
	f := newFamily(t)
	f.failWithVerdict("flow", failureAt("pay", ""), journal.Entry{Kind: journal.KindResult, Path: "book", Value: registry.JSON("1")}, mailResult)
	how := rerunOf("pay", "book", "mail")
	f.must(f.PreviewContinue(t.Context(), "flow", how)) // only a relay deletes rows

	f.must(f.AcquireOutbox(t.Context(), shopClaim))
	f.must(f.PreviewContinue(t.Context(), "flow", rerunOf("pay")))
	f.wantForcible("flow", how, `"book", "mail". A SQL step among them would commit again`)
	how.IncludeOnce = true
	f.must(f.ContinueProcess(t.Context(), "flow", how))
}

func TestContinue_KeepsTheStartTime(t *testing.T) {
	for _, how := range []registry.Continuation{rerunOf("pay"), {From: journal.FromEnd}} {
		f := newFamily(t)
		f.failWithVerdict("flow", failureAt("pay", ""), mailResult)
		record, err := f.ContinueProcess(t.Context(), "flow", how)
		f.must(nil, err)
		if got := record.PastLives[0].WorkflowStartedMs; got != 7 {
			t.Errorf("%+v: got the start time %d", how, got)
		}
	}
}

func TestRerun_MarksAGenerationThatFinishesAnUndo(t *testing.T) {
	f := newFamily(t)
	undo := failureAt("undo", "")
	undo.Cleanup = true
	f.failWorkflow("flow", failureAt("ship", ""), undo, mailResult)
	f.wantForcible("flow", rerunOf("ship"), "first finish it: `holdfast job continue flow --rerun undo`")
	record, err := f.ContinueProcess(t.Context(), "flow", rerunOf("undo"))
	f.must(nil, err)
	if !record.PastLives[0].UndoOnly {
		t.Errorf("got %+v", record.PastLives[0])
	}
}

func TestRerun_OfAnUndoNeedsForceBeforeFormat8(t *testing.T) {
	f := newFamilyOfFormat(t, 7)
	undo := failureAt("undo", "")
	undo.Cleanup = true
	f.failWorkflow("flow", failureAt("ship", ""), undo)
	f.wantForcible("flow", rerunOf("undo"), "needs storage format 8")
	f.must(f.ContinueProcess(t.Context(), "flow", forcedRerunOf("undo")))
}

func TestContinue_OverdueTimerNeedsItsNameOrForce(t *testing.T) {
	f := newFamily(t)
	f.runWorkflow("flow")
	f.record("flow", journal.Entry{Kind: journal.KindTimer, Path: "deadline", DelayMs: 10})
	f.record("flow", failureAt("pay", ""))
	f.record("flow", journal.Entry{Kind: journal.KindTurns, WorkflowFields: journal.WorkflowFields{Write: 1, Inputs: []journal.Path{"pay"}}})
	output := journal.Failed("down", "")
	journal.AddVerdict(&output, []uint64{2}, "")
	f.must(f.CompleteProcess(t.Context(), "flow", output, nil))
	f.log.stamp += 11
	f.wantForcible("flow", registry.Continuation{}, "add --rerun deadline")
	f.must(f.ContinueProcess(t.Context(), "flow", rerunOf("deadline")))
}

func TestContinue_ChildWhoseParentHasReactedNeedsForce(t *testing.T) {
	f := newFamily(t)
	f.failWorkflow("flow", failureAt("ship", "child"), mailResult)
	for _, how := range []registry.Continuation{{}, {Restart: true}} {
		f.wantForcible("child", how, "`flow` has proceeded without it")
	}
}
