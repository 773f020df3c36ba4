package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestJobList_LabelsWithSpaces(t *testing.T) {
	d := newDesk(t)
	input := registry.ProcessInput{Kind: registry.InputExternal}
	_, err := d.RegisterProcess(t.Context(), registry.ProcessRegistration{
		ID: "p", Input: input, Identity: registry.DeriveIdentity(input), Disposition: registry.Rerunnable,
		Policy: registry.ProcessPolicy{Labels: []registry.Label{{Key: "team", Value: "mail"}, {Key: "tier", Value: "1"}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if text := d.must("process", "list", "--label", "team=mail, tier=1"); !strings.Contains(text, "p ") {
		t.Errorf("labels: %s", text)
	}
	if text := d.must("process", "list", "--label", "team=mail, tier=2"); text != "no processes match\n" {
		t.Errorf("another label: %s", text)
	}
}
