package decide

import (
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

// failMany fails the job "order" because of many new children, after it has run a later step. The first
// withResults of them have a result.
func (f family) failMany(prefix string, children, withResults int) {
	var causes []journal.Path
	for i := range children {
		id := fmt.Sprint(prefix, i)
		f.spawn("order", fmt.Sprint("item-", i), id, registry.ParentLink{})
		if i < withResults {
			f.record(id, journal.Entry{Kind: journal.KindResult, Path: "charge", Value: registry.JSON("1")})
		}
		f.fail(id)
	}
	for i := range children {
		path := journal.Path(fmt.Sprint("item-", i))
		f.record("order", journal.Entry{Kind: journal.KindFailure, Path: path, Child: fmt.Sprint(prefix, i), Error: &journal.Error{Code: "down"}})
		causes = append(causes, path)
	}
	f.record("order", journal.Entry{Kind: journal.KindResult, Path: "refund", After: causes[0], Value: registry.JSON("1")})
	output := journal.Failed("down", "")
	output.Raw = journal.RawCauses(causes[:1])
	f.must(f.CompleteProcess(f.Context(), "order", output, nil))
}

func TestContinue_ChecksTheChildrenOfAllCommandsFirst(t *testing.T) {
	f := newFamily(t)
	f.add("order", "order", "", nil)
	f.failMany("child-", maxStepProcesses+1, 1)
	_, err := f.ContinueProcess(t.Context(), "order", registry.Continuation{From: "item-0", Force: true})
	if !strings.Contains(fmt.Sprint(err), "would keep the results of its child `child-0`") {
		t.Errorf("got %v", err)
	}
}
