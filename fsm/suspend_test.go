package fsm

import (
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// TestAsManyAsMayBeParkedAreReadyAtOnce: one end wakes all that wait for it.
func TestAsManyAsMayBeParkedAreReadyAtOnce(t *testing.T) {
	r := newRig(t)
	r.register("awaited", registry.FencingOptional)
	r.fill(registry.MaxParkedOnProcess+1, func(i int, p *process) {
		p.change(func(r *registry.ProcessRegistration) { r.Disposition = registry.Rerunnable })
		if i < registry.MaxParkedOnProcess {
			p.setRuns(registry.ProcessRuns{Parked: &registry.Parking{ProcessID: "awaited"}})
		}
	})
	last := r.claimNext(9)
	want(t, "handed out before", idsOf(last), "awaited "+rowID(registry.MaxParkedOnProcess))
	park := &Park{last[1].Lease.ProcessID, last[1].Lease.LeaseToken, registry.Parking{ProcessID: "awaited"}}
	r.refused(r.do(park), registry.CodeTooLarge)
	result := r.entry(r.term, r.term, Command{Body: completion("awaited", success("1"))})
	want(t, "ready after the end", len(result.Ready), registry.MaxParkedOnProcess)
	r.must(park) // the end has come already
	want(t, "work that is ready", r.m.state.lines.ofKinds().ready, registry.MaxParkedOnProcess+1)
}

func TestBackoff(t *testing.T) {
	for _, test := range []struct {
		backoff        registry.Backoff
		failures, want uint64
	}{
		{registry.Backoff{}, 9, 0},
		{registry.Backoff{FirstMs: 100}, 1, 100},
		{registry.Backoff{FirstMs: 100}, 4, 800},
		{registry.Backoff{FirstMs: 100, FactorPercent: 150}, 3, 225},
		{registry.Backoff{FirstMs: 100, FactorPercent: 100}, 1 << 60, 100},
		{registry.Backoff{FirstMs: 100, FactorPercent: 101}, 1 << 60, registry.MaxDelayMs},
		{registry.Backoff{FirstMs: 1, FactorPercent: 101}, 1 << 60, 1},
		{registry.Backoff{FirstMs: 100, FactorPercent: registry.MaxBackoffPercent, LongestMs: 5000}, 1 << 60, 5000},
		{registry.Backoff{FirstMs: 100, LongestMs: 50}, 1, 50},
	} {
		want(t, "wait", rules.BackoffMs(test.backoff, test.failures), test.want)
	}
}
