package health

import (
	"fmt"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

const (
	// outboxSilence exceeds the time that a standby takes to replace a dead relay.
	outboxSilence = time.Minute
	outboxLag     = time.Minute
)

func (c *Checker) outboxes() {
	for i := range c.Outboxes {
		o := &c.Outboxes[i]
		c.relay(o)
		if o.Backlog.Rejected > 0 {
			c.add(registry.SeverityWarning, "outbox", "", fmt.Sprintf("the outbox %s has rejected rows, which have not taken effect: %d", o.Name, o.Backlog.Rejected),
				"read their reasons in the table holdfast_outbox_rejected, then requeue or delete them")
		}
	}
}

// relay reports only the first of silence, an error and lag, because each explains the next.
func (c *Checker) relay(o *registry.Outbox) {
	idle := time.Duration(o.IdleMs) * time.Millisecond
	lag := time.Duration(o.Backlog.LagMs) * time.Millisecond
	behind := fmt.Sprintf("the outbox %s is %v behind (waiting rows: %d)", o.Name, lag.Round(time.Second), o.Backlog.Rows)
	var text, advice string
	switch {
	case idle >= outboxSilence:
		text = fmt.Sprintf("no relay has reported on the outbox %s for %v, so its rows are not being delivered", o.Name, idle.Round(time.Second))
		if o.Backlog.Problem != "" {
			text += "; the last one reported: " + o.Backlog.Problem
		}
		advice = "start its relay, or check its log and its database: holdfast outbox status; if the outbox is no longer used: holdfast outbox drop " + o.Name
	case o.Backlog.Problem != "":
		text = fmt.Sprintf("the relay of the outbox %s reported: %s", o.Name, o.Backlog.Problem)
		advice = "check its log and its database; it retries by itself: holdfast outbox status"
	case lag < outboxLag:
		return
	case o.Backlog.Delayed > 0:
		text = fmt.Sprintf("%s, and a quota delays %d of them", behind, o.Backlog.Delayed)
		advice = "raise the exhausted share (holdfast limit list), or free memory if the state is at its quota"
	default:
		text = behind
		advice = "check the load on its relay and its database, and whether the lag shrinks: holdfast outbox status"
	}
	c.add(registry.SeverityWarning, "outbox", "", text, advice)
}
