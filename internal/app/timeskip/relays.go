package timeskip

import (
	"context"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// relayTimeout outlasts the lease of a relay that was killed.
const relayTimeout = 10 * time.Second

// relayGrace is how long a call waits for the relays beyond its own wait, so that a short one can skip too.
const relayGrace = time.Second

// afterRelays looks again once the relays have caught up with a situation. It precedes every skip, or a
// deadline would overtake a signal that the test, or a job since the last skip, has put in an outbox.
func (s *Skipper) afterRelays(ctx, patience context.Context, before situation, jobID string) (situation, error) {
	if err := s.awaitRelays(patience); err != nil {
		return before, err
	}
	at, err := s.look(ctx, jobID)
	// A job that has run meanwhile may have written further rows.
	at.changed = at.changed || at.revision != before.revision
	return at, err
}

// awaitRelays returns once the relays have delivered the rows that were committed before the call.
func (s *Skipper) awaitRelays(ctx context.Context) error {
	type progress struct {
		seenMs, accepted uint64
		emptyReports     int
	}
	known := make(map[string]progress)
	for deadline := time.Now().Add(relayTimeout); ; {
		var pending string
		err := s.node.Read(registry.WithReadLevel(ctx, registry.Stale), func(v fsm.View) {
			nowMs := v.Position().ClockMs
			for _, outbox := range v.Outboxes(nowMs) {
				now := progress{seenMs: nowMs - outbox.IdleMs, accepted: outbox.Accepted}
				before, seen := known[outbox.Name]
				if seen && now.accepted == before.accepted && outbox.Backlog.Rows <= outbox.Backlog.Delayed {
					now.emptyReports = before.emptyReports
					if now.seenMs != before.seenMs {
						now.emptyReports++
					}
				}
				known[outbox.Name] = now
				// The first report may have been measured before the call.
				if outbox.Holder != "" && now.emptyReports < 2 {
					pending = outbox.Name
				}
			}
		})
		switch {
		case err != nil || pending == "":
			return err
		case time.Now().After(deadline):
			return registry.Errorf(registry.CodeBusy, registry.Fields{Field: "outbox", Detail: pending},
				"time cannot be skipped, because the relay of the outbox `%s` has not reported that it has delivered all rows: see `holdfast outbox status`", pending)
		case !retry.Sleep(ctx, lookInterval):
			return ctx.Err()
		}
	}
}
