package decide

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
)

var detached = registry.ParentLink{Detached: true}

// copyOrder registers a copy of the job "order", and returns its ID.
func (f family) copyOrder() string {
	f.add("order-retry-1", "order", "order", nil)
	return "order-retry-1"
}

func (f family) continueAsNew(id string) {
	claim, err := f.ClaimProcessLease(f.Context(), id, registry.LeaseOwnerIdentity{OwnerID: "worker", IncarnationID: "1"}, 60_000)
	f.must(nil, err)
	f.must(f.propose(f.Context(), command(&fsm.ContinueAsNew{ProcessID: id, Input: registry.JSON("2")}, claim.Acquired.Fence())))
}

// ship spawns a child under the name that the tests' old child has, and completes it.
func (f family) ship(parent string) {
	f.spawn(parent, "ship", "new", detached)
	f.succeed("new")
}

func (f family) prune(id string) {
	record, err := f.GetProcess(f.Context(), id)
	f.must(nil, err)
	f.must(f.propose(f.Context(), command(&fsm.PruneProcesses{Processes: []fsm.Prunable{{ProcessID: id, Revision: record.Revision}}}, nil)))
}

// reload replaces the state with its snapshot, so that the indexes are built again.
func (f family) reload() {
	var snapshot bytes.Buffer
	f.must(nil, f.log.machine.Snapshot().Write(&snapshot))
	f.must(nil, f.log.machine.Restore(&snapshot))
}

// wantRepairs checks that a continue, a restart and a retry of a job are all rejected, or all accepted.
func (f family) wantRepairs(id string, rejected bool) {
	f.Helper()
	want := func(repair string, err error) {
		f.Helper()
		if rejected && !errors.Is(err, registry.ErrInvalidArgument) || !rejected && err != nil {
			f.Errorf("%s of %s: %v", repair, id, err)
		}
	}
	_, err := f.PreviewContinue(f.Context(), id, registry.Continuation{})
	want("continue", err)
	_, err = f.PreviewContinue(f.Context(), id, registry.Continuation{Restart: true})
	want("restart", err)
	record, err := f.GetProcess(f.Context(), id)
	f.must(nil, err)
	copied := record.ProcessRegistration
	copied.ID, copied.Parent, copied.EventTypes = id+"-retry-1", nil, rules.DeclaredEventTypes(copied.EventTypes)
	copied.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: id}
	_, err = f.Batch(f.Context(), []registry.Operation{operation.RegisterProcess{Registration: copied}})
	want("retry in a batch", err)
	_, err = f.RegisterProcess(f.Context(), copied)
	want("retry", err)
	if err == nil { // a running copy would keep the job's parent from being retried
		f.fail(copied.ID)
	}
}

func TestRepair_OfAReplacedChild(t *testing.T) {
	for name, c := range map[string]struct {
		then     func(family)
		rejected bool
	}{
		"nothing has happened": {then: func(f family) { f.fail("order") }},
		"the parent may yet spawn it": {rejected: true, then: func(f family) {
			f.fail("order")
			f.restart("order")
		}},
		"the copy has failed later": {rejected: true, then: func(f family) {
			f.fail("order")
			f.ship(f.copyOrder())
			f.fail("order-retry-1")
		}},
		"the copy has failed earlier": {then: func(f family) {
			f.fail("order")
			f.fail(f.copyOrder())
		}},
		"the copy has continued as new": {rejected: true, then: func(f family) {
			f.fail("order")
			f.ship(f.copyOrder())
			f.continueAsNew("order-retry-1")
			f.succeed("order-retry-1")
		}},
		"the parent was pruned": {rejected: true, then: func(f family) {
			f.fail("order")
			f.restart("order")
			f.ship("order")
			f.succeed("order")
			f.prune("order")
		}},
		"the original was pruned before the copy spawned": {rejected: true, then: func(f family) {
			f.fail("order")
			f.copyOrder()
			f.prune("order")
			f.ship("order-retry-1")
		}},
		"the restarted parent has continued as new without it": {then: func(f family) {
			f.fail("order")
			f.restart("order")
			f.continueAsNew("order")
		}},
		"a later round uses the name": {then: func(f family) {
			f.continueAsNew("order")
			f.ship("order")
		}},
		"a later round is restarted": {then: func(f family) {
			f.continueAsNew("order")
			f.fail("order")
			f.restart("order")
			f.ship("order")
		}},
		"a later round is copied": {then: func(f family) {
			f.continueAsNew("order")
			f.fail("order")
			f.ship(f.copyOrder())
		}},
		"another job has taken the parent's ID": {then: func(f family) {
			f.succeed("order")
			f.prune("order")
			f.add("order", "order", "", nil)
			f.ship("order")
		}},
	} {
		for round, prefix := range []string{"first round/", "second round/"} {
			t.Run(prefix+name, func(t *testing.T) {
				f := newFamily(t)
				f.add("order", "order", "", nil)
				for range round {
					f.continueAsNew("order")
				}
				f.spawn("order", "ship", "child", detached)
				f.spawn("child", "pack", "grandchild", detached)
				f.fail("grandchild")
				f.fail("child")
				f.reload()
				c.then(f)
				f.reload()
				f.wantRepairs("grandchild", c.rejected)
				f.wantRepairs("child", c.rejected)
				if c.rejected {
					f.bulk("card", "0 [{handled 2}]")
					f.must(f.ContinueProcess(t.Context(), "child", registry.Continuation{From: journal.FromEnd}))
				}
			})
		}
	}
}

func TestRepair_OfAChildThatWasReplacedWhileItRan(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.spawn("order", "ship", "child", detached)
	f.fail("order")
	f.restart("order")
	f.ship("order")
	f.succeed("order")
	f.prune("order")
	f.fail("child")
	f.wantRepairs("child", true)
}

func TestContinue_AnOriginalWhoseCopyHasFailed(t *testing.T) {
	for _, shipped := range []bool{true, false} {
		f := newFamily(t)
		f.add("order", "order", "", nil)
		f.spawn("order", "ship", "child", registry.ParentLink{})
		f.fail("order")
		command, err := Upkeep(f.log.machine) // cancels the child
		f.must(nil, err)
		f.log.apply(f, command)
		f.spawn(f.copyOrder(), "ship", "new", detached)
		if shipped {
			f.succeed("new")
		} else {
			f.fail("new")
		}
		f.fail("order-retry-1")

		_, err = f.ContinueProcess(t.Context(), "order", registry.Continuation{})
		if errors.Is(err, registry.ErrInvalidArgument) != shipped {
			t.Fatalf("the copy's child has shipped: %t, and continue returns %v", shipped, err)
		}
		if !shipped { // the old child has taken its place back
			f.succeed("child")
			f.succeed("order")
			f.prune("order")
			f.wantRepairs("new", true)
		}
	}
}

func TestRepair_OfACompensation(t *testing.T) {
	for name, c := range map[string]struct {
		how      registry.Continuation
		cleanup  bool
		rejected bool
	}{
		"the charge is kept":          {how: registry.Continuation{From: "ship"}, cleanup: true, rejected: true},
		"it only follows the failure": {how: registry.Continuation{From: "ship"}, rejected: true},
		"the charge is discarded":     {how: registry.Continuation{From: "charge"}, cleanup: true},
		"the parent is restarted":     {how: registry.Continuation{Restart: true}, cleanup: true},
		"its spawn is kept":           {how: registry.Continuation{From: journal.FromEnd}, cleanup: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFamily(t)
			f.add("order", "order", "", nil)
			f.record("order", journal.Entry{Kind: journal.KindResult, Path: "charge", Value: registry.JSON("1")})
			f.record("order", journal.Entry{Kind: journal.KindFailure, Path: "ship", Error: &journal.Error{Code: "down"}})
			spawn := journal.Entry{Kind: journal.KindSpawn, Path: "refund", Child: "refund", Detached: true}
			if !c.cleanup {
				spawn.After = "ship"
			}
			f.record("order", spawn)
			f.add("refund", "card", "order", &registry.ParentLink{Name: "refund", Detached: true, Cleanup: c.cleanup})
			f.fail("refund")
			f.fail("order")
			c.how.Force = true
			f.must(f.ContinueProcess(t.Context(), "order", c.how))
			f.succeed("order")
			f.prune("order")
			f.wantRepairs("refund", c.rejected)
		})
	}
}

func TestRetry_OfAChildWhoseParentHasCompleted(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.spawn("order", "ship", "child", registry.ParentLink{})
	f.fail("child")
	f.fail("order")
	wantAdvice := func(advice string) {
		t.Helper()
		if _, err := (jobs.Retry{Registry: f.Registry}).Do(t.Context(), "child"); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("the error does not say %q: %v", advice, err)
		}
	}
	wantAdvice("continue the parent")
	f.succeed(f.copyOrder())
	wantAdvice("`order-retry-1` has completed")
}
