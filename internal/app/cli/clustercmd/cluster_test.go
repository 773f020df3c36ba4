//go:build slow

package clustercmd

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestAgreementText_UnreachableIsNotDiverged(t *testing.T) {
	for want, other := range map[string]registry.MemberState{
		"no":                                  {ID: "n2", Hash: "bb"},
		"unknown: not every member responded": {ID: "n2", Error: "connection refused"},
	} {
		state := registry.StateReport{Members: []registry.MemberState{{ID: "n1", Hash: "aa"}, other}}
		if got := agreementText(&state); got != want {
			t.Errorf("with %+v: got %q, want %q", other, got, want)
		}
	}
}

func TestCheckReport_NoNodeResponds(t *testing.T) {
	if got := newCheckReport(registry.ClusterStatus{}, errors.New("refused")); got.Code != CheckUnknown || got.Text != "refused" {
		t.Errorf("nobody answers: %+v", got)
	}
}
