package decide

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestNewIdempotencyKeysNeedFormat3(t *testing.T) {
	for _, test := range []struct {
		kind     journal.Kind
		how      registry.Continuation
		rejected bool
	}{
		{journal.KindResult, registry.Continuation{From: "pay"}, true},
		{journal.KindResult, registry.Continuation{Restart: true}, true},
		{journal.KindResult, registry.Continuation{From: journal.FromEnd}, false},
		{journal.KindResult, registry.Continuation{}, false},
		{journal.KindCounted, registry.Continuation{From: "pay"}, false},
		{journal.KindCounted, registry.Continuation{Restart: true}, false},
	} {
		log := &testLog{machine: fsm.NewMachine(), stamp: 10_000}
		log.apply(t, fsm.Command{Body: &fsm.Takeover{Proposer: "n1", ClusterID: "c"}})
		log.apply(t, fsm.Command{Body: &fsm.RaiseFormat{Format: 2}})
		r := NewRegistry(log, registry.TierDurable, rand.Reader)
		registration := job("p", `{}`, registry.EventSemanticsSpec{})
		registration.EventTypes[0].Name, registration.Disposition = rules.EventStep, registry.Rerunnable
		mustRegister(t, r, registration)
		request, err := (&journal.Entry{Kind: test.kind, Name: "pay", Path: "pay", N: 1, Value: registry.JSON("1")}).Request()
		if err == nil {
			_, err = r.AppendEvent(t.Context(), "p", request, nil)
		}
		if err == nil {
			_, err = r.CompleteProcess(t.Context(), "p", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled}, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
		_, err = r.ContinueProcess(t.Context(), "p", test.how)
		if (err != nil) != test.rejected || err != nil && !strings.Contains(err.Error(), "format 3") {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
