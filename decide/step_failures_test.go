package decide

import (
	"crypto/rand"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func jobWithJournal(id string) registry.ProcessRegistration {
	registration := job(id, `{}`, registry.EventSemanticsSpec{})
	registration.EventTypes[0].Name = rules.EventStep
	return registration
}

// appendEntry appends an entry to the job "p", and returns its command and the record after it.
func appendEntry(t *testing.T, r *Registry, log *testLog, entry journal.Entry) (*fsm.AppendEvent, *registry.ProcessRecord) {
	t.Helper()
	request, err := entry.Request()
	if err == nil {
		_, err = r.AppendEvent(t.Context(), "p", request, nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return log.commands[len(log.commands)-1].Body.(*fsm.AppendEvent), log.machine.Process("p")
}

var chargeFailed = journal.Entry{
	Kind: journal.KindRetry, Path: "order/charge", N: 1, Attempts: 1, Error: &journal.Error{Code: "down", Message: "no route"},
}

func TestOnlyTheOutcomeOfAFailingStepGrowsItsCommand(t *testing.T) {
	r, log := newTestRegistry(t)
	mustRegister(t, r, jobWithJournal("p"))
	_, record := appendEntry(t, r, log, chargeFailed)
	failure := registry.StepFailure{Step: "order/charge", Code: "down", Message: "no route", Attempts: 1, AtMs: log.stamp}
	if got := record.Runs.FailingSteps; len(got) != 1 || got[0] != failure || rules.FailureCode(record) != "down" {
		t.Fatalf("the failing steps are %+v, and the code is %q", got, rules.FailureCode(record))
	}
	if body, _ := appendEntry(t, r, log, journal.Entry{Kind: journal.KindResult, Path: "ord", Value: registry.JSON("1")}); body.Effect != nil {
		t.Errorf("the result of another step has the effect %+v", body.Effect)
	}
	appendEntry(t, r, log, journal.Entry{Kind: journal.KindResult, Path: "order", Value: registry.JSON("1")})
	if _, record = appendEntry(t, r, log, chargeFailed); record.Runs.FailingSteps != nil {
		t.Errorf("after the enclosing step's result and a repeated append, the failing steps are %+v", record.Runs.FailingSteps)
	}
}

func TestEntriesAreAppendedBeforeFormat3(t *testing.T) {
	for format := range uint32(2) {
		log := &testLog{machine: fsm.NewMachine(), stamp: 10_000}
		log.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}})
		log.apply(t, fsm.Command{Body: &fsm.RaiseFormat{Format: format + 1}})
		r := NewRegistry(log, registry.TierDurable, rand.Reader)
		mustRegister(t, r, jobWithJournal("p"))
		appendEntry(t, r, log, chargeFailed)
		_, record := appendEntry(t, r, log, journal.Entry{Kind: journal.KindWarning, Error: &journal.Error{Message: "unused steps"}})
		if record.Runs.FailingSteps != nil || record.Runs.Warnings != nil {
			t.Errorf("in format %d the record has %+v", format+1, record.Runs)
		}
	}
}
