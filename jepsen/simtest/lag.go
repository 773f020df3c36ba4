package simtest

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// The other work writes so little that a distant member keeps up with it at a fraction of its usual speed.
// So a heavier load runs when a fault begins, and after it has ended.
const (
	loadBytes    = 7000
	loadInterval = 30 * time.Millisecond
	// normalLag is several round trips over the greatest distance.
	normalLag = time.Second
)

// writeLoad writes to the leader for a while. It repeats one registration, so the state does not grow.
func (p *process) writeLoad(duration time.Duration) {
	ctx, cancel := context.WithTimeout(p.simulation.ctx, duration)
	defer cancel()
	write := registration("load").Registration
	write.Input.Metadata = registry.JSON(`"` + strings.Repeat("x", loadBytes) + `"`)
	for retry.Sleep(ctx, loadInterval) {
		_, _ = p.RegisterProcess(ctx, write) // a fault can fail any write
	}
}

// checkLag checks that every member's lag returns to normal while the load continues.
func (s *simulation) checkLag(leader *member, after string) {
	var written uint64
	lags := func(m *member) bool { return m.status().AppliedIndex < written }
	leader.writeLoad(normalLag)
	for began := time.Now(); time.Since(began) < recoveryLimit && s.ctx.Err() == nil; {
		// Waiting for a recovery without load would let a slow member catch up.
		leader = s.leader()
		if leader == nil || slices.ContainsFunc(s.nodes(), func(m *member) bool { return !m.running() }) {
			leader = s.awaitRecovery(after)
		}
		written = leader.status().AppliedIndex
		leader.writeLoad(normalLag)
		if !slices.ContainsFunc(s.nodes(), lags) {
			return
		}
	}
	s.abort("a member's lag does not return to normal within %v after %s: %q", recoveryLimit, after, s.describeNodes())
}
