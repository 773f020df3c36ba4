package decide

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// family writes the records and journals of parents and children as workers would.
type family struct {
	*testing.T
	*Registry
	log *testLog
}

func newFamily(t *testing.T) family { return newFamilyOfFormat(t, fsm.NewestFormat) }

func newFamilyOfFormat(t *testing.T, format uint32) family {
	log := newLogOfFormat(t, format)
	return family{t, NewRegistry(log, registry.TierDurable, rand.Reader), log}
}

func (f family) must(_ any, err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f family) add(id, kind, parent string, link *registry.ParentLink) {
	f.addSerial(id, kind, parent, link, nil)
}

func (f family) addSerial(id, kind, parent string, link *registry.ParentLink, serial *registry.SerialKey) {
	r := job(id, `{}`, registry.EventSemanticsSpec{})
	r.Serial = serial
	r.EventTypes[0].Name, r.Disposition, r.Identity.Kind, r.Parent = rules.EventStep, registry.Rerunnable, kind, link
	r.EventTypes = append(r.EventTypes, registry.ProcessEventType{Name: rules.EventProgress, PayloadSchema: registry.JSON(`{}`)})
	if parent != "" {
		r.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: parent}
	}
	f.must(f.RegisterProcess(f.Context(), r))
}

func (f family) record(id string, entry journal.Entry) {
	request, err := entry.Request()
	f.must(nil, err)
	f.must(f.AppendEvent(f.Context(), id, request, nil))
}

// await records a child's failure as AwaitChild does.
func (f family) await(id, child string) {
	f.record(id, journal.Entry{Kind: journal.KindCounted, Name: rules.AwaitStep + child, N: 1, Value: registry.JSON(`{"type":"cancelled","message":""}`)})
}

func (f family) fail(id string) {
	f.must(f.CompleteProcess(f.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputFailure, Class: registry.ClassExternal, Code: "down"}, nil))
}

func (f family) bulk(kind, want string) {
	f.Helper()
	f.bulkOf(registry.ProcessListFilter{Kind: kind}, want)
}

func (f family) bulkOf(filter registry.ProcessListFilter, want string) {
	f.Helper()
	bulk, err := f.StartBulk(f.Context(), registry.BulkSpec{Action: registry.BulkContinue, Filter: filter})
	for next := time.Duration(0); next == 0 && err == nil; {
		next, err = f.RunBulks(f.Context())
	}
	f.must(nil, err)
	bulk, err = f.GetBulk(f.Context(), bulk.ID)
	f.must(nil, err)
	if fmt.Sprint(bulk.Done, bulk.Refused) != want {
		f.Errorf("the bulk operation did %d %v, want %s", bulk.Done, bulk.Refused, want)
	}
}

func TestAFallbackChildIsRecognizedInEveryFormat(t *testing.T) {
	for _, format := range []uint32{2, fsm.NewestFormat} {
		for _, laterMs := range []uint64{0, 1} {
			f := newFamilyOfFormat(t, format)
			f.add("order", "order", "", nil)
			f.add("card", "card", "order", nil)
			f.fail("card")
			f.await("order", "card")
			f.log.stamp += laterMs
			f.add("invoice", "invoice", "order", nil)
			f.fail("order")
			if laterMs > 0 { // a new revision must not hide the order of events
				f.must(f.SetExternalRef(t.Context(), "card", registry.ProcessExternalRef{Backend: "bank", ID: "1"}, nil))
			}
			f.log.raiseFormat(t)
			f.bulk("card", "0 [{handled 1}]")
		}
	}
}

func TestASiblingThatWasContinuedIsNoFallback(t *testing.T) {
	f := newFamilyOfFormat(t, 2)
	f.add("order", "order", "", nil)
	for _, id := range []string{"a", "b"} {
		f.add(id, "card", "order", nil)
		f.fail(id)
	}
	f.await("order", "b")
	f.await("order", "a")
	f.fail("order")
	f.log.raiseFormat(t)
	f.log.stamp++
	f.must(f.ContinueProcess(t.Context(), "b", registry.Continuation{}))
	if preview, err := f.PreviewContinue(t.Context(), "order", registry.Continuation{}); fmt.Sprint(preview.ChildIDs) != "[a]" {
		t.Errorf("the dry run is %+v: %v", preview, err)
	}
}

func TestABulkContinuesAChildThatItsRunningParentHasNotRead(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.add("card", "card", "order", nil)
	f.fail("card")
	f.bulk("card", "1 []")
}

func TestABulkContinuesAChildThatIsQueuedBehindItsParent(t *testing.T) {
	f, key := newFamily(t), &registry.SerialKey{Key: "k"}
	f.addSerial("a", "turn", "", nil, key)
	f.addSerial("b", "turn", "", nil, key)
	f.addSerial("child", "turn", "a", &registry.ParentLink{Detached: true}, key)
	for _, id := range []string{"a", "b", "child"} {
		f.fail(id)
	}
	f.bulk("turn", "3 []")
	for id, ahead := range map[string]string{"a": "child", "b": "a"} {
		if record, err := f.GetProcess(t.Context(), id); err != nil || record.SerialWait == nil || record.SerialWait.Ahead != ahead {
			t.Errorf("%s waits for %+v, want %s: %v", id, record.SerialWait, ahead, err)
		}
	}
}

func TestRetentionKeepsAFailedParentForAChildWithoutAMark(t *testing.T) {
	f := newFamilyOfFormat(t, 2)
	f.add("order", "order", "", nil)
	f.add("card", "card", "order", nil)
	f.fail("card")
	f.await("order", "card")
	f.record("order", journal.Entry{Kind: journal.KindCounted, Name: "invoice", N: 1, Value: registry.JSON("1")})
	f.fail("order")
	f.log.raiseFormat(t)
	f.must(nil, f.SetRetention(t.Context(), registry.RetentionRule{Kind: "order", FailedMs: 60_000}))
	f.must(nil, f.SetRetention(t.Context(), registry.RetentionRule{Kind: "card", FailedMs: 120_000}))
	for _, want := range []uint64{0, 2} {
		f.log.stamp += 60_000
		if report, err := f.PruneOutlived(t.Context(), f.log.stamp, func(time.Duration) bool { return true }); report.PrunedProcesses != want {
			t.Fatalf("retention deleted %d processes, want %d: %v", report.PrunedProcesses, want, err)
		}
	}
}

// spawnMany gives a parent children, which the leader cancels when the parent fails.
func (f family) spawnMany(parent string, children int) {
	f.add(parent, "order", "", nil)
	for i := range children {
		id := fmt.Sprint("child-", i)
		f.record(parent, journal.Entry{Kind: journal.KindSpawn, Path: journal.Path(id), Child: id})
		f.add(id, "card", parent, new(registry.ParentLink))
	}
	f.fail(parent)
	for range children/maxCancelsAtOnce + 1 {
		command, err := Upkeep(f.log.machine)
		f.must(nil, err)
		f.log.apply(f, command)
	}
}

func TestAnInterruptedContinueOfALargeTreeCanBeRepeated(t *testing.T) {
	const children = 2 * maxStepProcesses
	f := newFamily(t)
	f.spawnMany("order", children)
	f.log.between = func() { f.log.fail = registry.ErrNoLeader }
	if _, err := f.ContinueProcess(t.Context(), "order", registry.Continuation{}); !errors.Is(err, registry.ErrOutcomeUnknown) {
		t.Fatalf("the interrupted call returned %v", err)
	}
	f.log.between, f.log.fail = nil, nil
	f.must(f.ContinueProcess(t.Context(), "order", registry.Continuation{}))
	if record, err := f.GetProcess(t.Context(), "order"); err != nil || *record.Descendants != (registry.TreeCounts{Running: children}) {
		t.Errorf("the children are %+v: %v", record.Descendants, err)
	}
}

func TestAPartlyContinuedTreeIsPlannedOneCommandAtATime(t *testing.T) {
	f := newFamily(t)
	f.spawnMany("order", maxStepProcesses+10)
	plan := f.newPlan(t.Context(), f.log.machine.Read, registry.Continuation{})
	plan.leavesOut = func(child *fsm.Life) bool { return child.ID == "child-0" }
	if _, refusal := plan.add(plan.look("order")); refusal != nil || !plan.partial || len(plan.lives) != maxStepProcesses {
		t.Errorf("planned %d generations: %v", len(plan.lives), refusal)
	}
}

func TestABulkDoesNotContinueAChildWhoseParentFinishesMeanwhile(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.add("card", "card", "order", new(registry.ParentLink))
	f.fail("card")
	f.log.between = func() {
		if step, ok := f.log.commands[len(f.log.commands)-1].Body.(*fsm.StepBulk); ok && len(step.Lives) > 0 {
			f.log.between = nil
			f.fail("order")
		}
	}
	f.bulk("card", "0 [{parent_finished 1}]")
}

func TestContinue_ACompensatingChildWhoseParentWasDeleted(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.add("payment", "payment", "order", new(registry.ParentLink))
	f.fail("order")
	f.log.stamp++
	f.must(f.PruneTerminalProcesses(t.Context(), f.log.stamp))
	f.add("refund", "refund", "payment", &registry.ParentLink{Compensating: true})
	f.fail("payment")
	f.log.stamp++
	f.must(f.PruneTerminalProcesses(t.Context(), f.log.stamp))
	if _, err := f.GetProcess(t.Context(), "payment"); !errors.Is(err, registry.ErrNotFound) {
		t.Fatalf("the parent is still there: %v", err)
	}

	f.fail("refund")
	f.must(f.ContinueProcess(t.Context(), "refund", registry.Continuation{}))
}

func TestContinue_LeavesAForgedChildAlone(t *testing.T) {
	f := newFamily(t)
	f.add("parent", "p", "", nil)
	f.add("stranger", "s", "", nil)
	f.fail("stranger")
	f.record("parent", journal.Entry{Kind: journal.KindSpawn, Path: "c", Child: "stranger"})
	f.record("parent", journal.Entry{Kind: journal.KindFailure, Path: "c", Child: "stranger", Error: &journal.Error{Code: "down"}})
	f.fail("parent")
	f.must(f.ContinueProcess(t.Context(), "parent", registry.Continuation{From: "c"}))
	stranger, err := f.GetProcess(t.Context(), "stranger")
	f.must(nil, err)
	if stranger.Status.State != registry.StateFailed {
		t.Errorf("the other job is %s", stranger.Status.State)
	}
}

func (f family) spawn(parent, name, id string, link registry.ParentLink) {
	link.Name = name
	f.record(parent, journal.Entry{Kind: journal.KindSpawn, Path: journal.Path(name), Child: id, Detached: link.Detached})
	f.add(id, "card", parent, &link)
}

func (f family) succeed(id string) {
	f.must(f.CompleteProcess(f.Context(), id, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON("1")}, nil))
}

func (f family) restart(id string) {
	f.must(f.ContinueProcess(f.Context(), id, registry.Continuation{Restart: true}))
}

func TestContinue_AChildOfAParentThatStartedOver(t *testing.T) {
	restart := func(f family) { f.restart("order") }
	completeWith := func(name string) func(family) {
		return func(f family) {
			f.restart("order")
			f.spawn("order", name, "new", registry.ParentLink{})
			f.succeed("new")
			f.succeed("order")
		}
	}
	for name, c := range map[string]struct {
		link     registry.ParentLink
		repair   func(family)
		rejected bool
	}{
		"it may spawn it again":    {repair: restart, rejected: true},
		"it has spawned it again":  {repair: completeWith("ship"), rejected: true},
		"the child is detached":    {link: registry.ParentLink{Detached: true}, repair: restart, rejected: true},
		"it has a copy":            {repair: func(f family) { f.add("order-retry-again", "order", "order", nil) }, rejected: true},
		"it has completed without": {repair: completeWith("other"), rejected: true},
		"the child is a cleanup":   {link: registry.ParentLink{Cleanup: true}, repair: restart},
		"it has run a later step":  {repair: func(family) {}, rejected: true},
		"it has kept the spawn": {repair: func(f family) {
			f.must(f.ContinueProcess(f.Context(), "order", registry.Continuation{From: "later"}))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t)
			f.add("order", "order", "", nil)
			f.spawn("order", "ship", "child", c.link)
			f.spawn("child", "pack", "grandchild", registry.ParentLink{})
			f.record("order", journal.Entry{Kind: journal.KindResult, Path: "later", Value: registry.JSON("1")})
			for _, id := range []string{"grandchild", "child", "order"} {
				f.fail(id)
			}
			c.repair(f)
			for _, id := range []string{"child", "grandchild"} {
				for _, how := range []registry.Continuation{{}, {Restart: true}} {
					if _, err := f.PreviewContinue(t.Context(), id, how); errors.Is(err, registry.ErrInvalidArgument) != c.rejected {
						t.Errorf("%s with %+v: %v", id, how, err)
					}
				}
			}
			f.must(f.ContinueProcess(t.Context(), "child", registry.Continuation{From: journal.FromEnd}))
		})
	}
}

func TestRestart_WarnsOfARepairedChild(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.spawn("order", "ship", "child", registry.ParentLink{})
	f.fail("child")
	f.fail("order")
	f.restart("child")
	f.succeed("child")
	record, err := f.ContinueProcess(t.Context(), "order", registry.Continuation{Restart: true})
	if err != nil || len(record.Runs.Warnings) != 1 {
		t.Errorf("the warnings are %v: %v", record.Runs.Warnings, err)
	}
}

func TestContinue_WaitsWhileOthersPlan(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.fail("order")
	for range maxRepairs {
		f.must(f.admitRepair(t.Context()))
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	if _, err := f.ContinueProcess(ctx, "order", registry.Continuation{}); err == nil {
		t.Error("the call did not wait")
	}
	<-f.repairs
	f.restart("order")
	f.must(f.admitRepair(t.Context()))
}
