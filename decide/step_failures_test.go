package decide

import (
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
