package fsm

import (
	"slices"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestDebounce_ReplacesTheLabelsFromFormat8(t *testing.T) {
	ann, bob := []registry.Label{{Key: "person", Value: "ann"}}, []registry.Label{{Key: "person", Value: "bob"}}
	for _, test := range []struct {
		format       uint32
		second, want []registry.Label
	}{{7, bob, ann}, {8, bob, bob}, {8, nil, nil}} {
		r := newRigAt(t, test.format)
		submit := func(id string, labels []registry.Label) registry.ProcessRegistration {
			body := work(id, "save", registry.Rerunnable)
			body.Registration.Debounce = &registry.DebounceKey{Key: "doc", PeriodMs: 1000}
			body.Registration.Policy.Labels = labels
			return r.must(body).Process.Registration()
		}
		submit("first", ann)
		if merged := submit("second", test.second); merged.ID != "first" || !slices.Equal(merged.Policy.Labels, test.want) {
			t.Errorf("format %d: job %s has the labels %v, want %v", test.format, merged.ID, merged.Policy.Labels, test.want)
		}
	}
}
