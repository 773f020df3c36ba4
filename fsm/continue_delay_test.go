package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestADelayOutlivesACancellationFromFormat3(t *testing.T) {
	const delayMs = 1500
	delayed := func(m registry.Moment) Body { return &UpdateProcess{ProcessID: "p", NotBefore: &m} }
	after := registry.Moment{AfterMs: delayMs}
	for name, c := range map[string]struct {
		format uint32
		before func(r *rig)
		kept   bool
	}{
		"a duration": {3, func(r *rig) { r.must(delayed(after)) }, true},
		"a time":     {3, func(r *rig) { r.must(delayed(registry.Moment{AtMs: r.position().ClockMs + delayMs})) }, true},
		"format 2":   {2, func(r *rig) { r.must(delayed(after)) }, false},
		"a backoff": {3, func(r *rig) {
			r.must(claim("p", 30_000, "t"))
			r.must(&ReleaseForRetry{ProcessID: "p", LeaseToken: "t", NotBefore: after, Failure: &registry.RunFailure{Code: "down"}})
		}, false},
		"a suspension": {3, func(r *rig) {
			r.must(claim("p", 30_000, "t"))
			r.must(&Park{ProcessID: "p", LeaseToken: "t", Parking: registry.Parking{Until: after}})
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.must(&RaiseFormat{Format: c.format})
			r.submit("mail", "p")
			c.before(r)
			dueMs := r.m.Process("p").Runs.NotBeforeMs
			if !c.kept {
				dueMs = 0
			}
			canceled := r.must(completion("p", registry.ProcessAwaitOutput{Kind: registry.OutputCancelled})).Process
			r = r.with(t, restored(t, write(t, r.m.Snapshot())))
			next := r.must(&ContinueProcesses{Lives: []NextLife{{ProcessID: "p", Revision: canceled.revision}}}).Process
			want(t, "due after a restore and a continue", next.runs().NotBeforeMs, dueMs)
			want(t, "ready at once", next.isDue(), !c.kept)
			r.tick(delayMs)
			want(t, "dispatched after the delay", r.granted(1), "p")
		})
	}
}
