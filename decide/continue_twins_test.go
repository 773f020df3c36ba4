package decide

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// failThrough fails a parent because of a new child.
func (f family) failThrough(parent, child string, link registry.ParentLink) {
	f.spawn(parent, "ship", child, link)
	f.fail(child)
	f.record(parent, journal.Entry{Kind: journal.KindFailure, Path: "ship", Child: child, Error: &journal.Error{Code: "down"}})
	output := journal.Failed("down", "")
	output.Raw = journal.RawCauses([]journal.Path{"ship"})
	f.must(f.CompleteProcess(f.Context(), parent, output, nil))
}

// wantContinue checks that a continue is rejected with an error that has the text, or accepted if that is empty.
func (f family) wantContinue(id, from, text string) {
	f.Helper()
	_, err := f.ContinueProcess(f.Context(), id, registry.Continuation{From: from, Force: from != ""})
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		f.Errorf("continue of %s from %q: %v, want %q", id, from, err, text)
	}
}

func TestContinue_WhileATwinDoesTheWork(t *testing.T) {
	for name, repair := range map[string]func(family){
		"with a from": func(f family) {
			f.wantContinue("new", "", "")
			f.wantContinue("order", journal.FromEnd, "`new` has taken its place")
			f.wantContinue("order", "ship", "`new` has taken its place")
			f.wantContinue("old", journal.FromEnd, "")
			f.wantContinue("order", journal.FromEnd, "")
		},
		"in a copy": func(f family) {
			f.add("new-retry-1", "card", "new", nil)
			f.succeed("new-retry-1")
			f.wantContinue("order", journal.FromEnd, "`new-retry-1` has taken its place")
		},
		"in the older child": func(f family) {
			f.wantContinue("old", journal.FromEnd, "")
			f.wantContinue("order-retry-1", "", "`old` has taken its place")
			f.wantContinue("new", "", "`old` has taken its place")
		},
	} {
		for prefix, format := range map[string]uint32{"marked/": fsm.NewestFormat, "unmarked/": 3} {
			t.Run(prefix+name, func(t *testing.T) {
				f := newFamilyOfFormat(t, format)
				f.add("order", "order", "", nil)
				f.failThrough("order", "old", detached)
				f.failThrough(f.copyOrder(), "new", detached)
				f.log.raiseFormat(t)
				repair(f)
			})
		}
	}
}

func TestContinue_AChildThatRepeatsItsTwin(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.ship("order")
	f.fail("order")
	f.add("order-retry-again", "order", "order", nil)
	f.failThrough("order-retry-again", "again", detached)
	f.wantContinue("order-retry-again", "", "")
}

func TestRepair_OfAGrandchildFromFormat3(t *testing.T) {
	f := newFamilyOfFormat(t, 3)
	f.add("order", "order", "", nil)
	f.spawn("order", "pack", "first", registry.ParentLink{})
	f.spawn("first", "ship", "old", detached)
	f.fail("old")
	f.succeed("first")
	f.fail("order")
	f.log.raiseFormat(t)
	f.restart("order")
	f.spawn("order", "pack", "second", registry.ParentLink{})
	f.ship("second")
	f.succeed("second")
	f.succeed("order")
	f.prune("order")
	f.wantRepairs("old", true)
}

func TestContinue_WhileADetachedCompensationRuns(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.record("order", journal.Entry{Kind: journal.KindResult, Path: "charge", Value: registry.JSON("1")})
	f.record("order", journal.Entry{Kind: journal.KindFailure, Path: "ship", Error: &journal.Error{Code: "down"}})
	f.spawn("order", "refund", "refund", registry.ParentLink{Detached: true, Cleanup: true})
	f.fail("order")
	f.wantContinue("order", "ship", "`refund` is still running")
	f.fail("refund")
	f.wantContinue("order", "ship", "")
	f.wantContinue("refund", "", "still owed only if")
}

func TestRestart_WarnsOfAChildThatACopyHasRepaired(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.failThrough("order", "child", detached)
	f.add("child-retry-1", "card", "child", nil)
	f.succeed("child-retry-1")
	f.restart("order")
	record, err := f.GetProcess(t.Context(), "order")
	f.must(nil, err)
	if warnings := record.Runs.Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], "child-retry-1") {
		t.Errorf("the warnings are %q", warnings)
	}
}
