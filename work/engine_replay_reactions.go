package work

import (
	"context"
	"maps"
	"time"
)

// A branch may compute for a while after an outcome, and then change what it shares with the others. This file
// keeps a replay from giving them their outcomes sooner after that one than the first run did. Spec 9.12.

// reactor is a branch: an item of a Map, whose return shows, or else a goroutine, which has to be looked for.
type reactor struct {
	item      *mapItem
	goroutine string
}

// reaction is when a branch got an outcome or started, and the lead of its function then.
type reaction struct {
	began time.Time
	lead  time.Duration
}

// reactions is the part of a stepRun that knows which branches may be busy outside calls.
type reactions struct {
	// lead is how much sooner than in the first run the function has got its latest recorded outcome.
	lead time.Duration
	// reacting has the branches that have made no call since their latest outcome.
	reacting map[reactor]reaction
	// tracksGoroutines is set while some of them may be goroutines.
	tracksGoroutines bool
	// foundBusy means that the outcome whose turn it is has had to wait for one of those.
	foundBusy bool
}

func (s *stepRun) beginReaction(b reactor) {
	if s.reacting == nil {
		s.reacting = make(map[reactor]reaction)
	}
	s.reacting[b] = reaction{time.Now(), s.lead}
}

func (s *stepRun) endReaction(b reactor) {
	if _, reacts := s.reacting[b]; !reacts {
		return
	}
	delete(s.reacting, b)
	if len(s.turns) > 0 {
		s.turns[0].signal()
	}
}

// forgetGoroutines drops the goroutines that are not among the busy ones.
func (s *stepRun) forgetGoroutines(busy map[string]bool) {
	s.tracksGoroutines = false
	maps.DeleteFunc(s.reacting, func(b reactor, _ reaction) bool {
		s.tracksGoroutines = s.tracksGoroutines || busy[b.goroutine]
		return b.item == nil && !busy[b.goroutine]
	})
}

// noteReaction is called when the caller gets an outcome that an earlier run has received.
func (c *call) noteReaction(t *turn) {
	s := c.step
	s.lead = durationOf(t.Event.AtMs) - time.Since(s.began)
	switch {
	case c.item != nil && c.item.calls == 1 && c.item.slots.running[c.item]:
		s.beginReaction(reactor{item: c.item})
	case t.Overlapped && s.paused < reactionBudget:
		s.beginReaction(reactor{goroutine: currentGoroutine()})
		s.tracksGoroutines = true
	}
}

// endReactions is called when the caller begins a call.
func (c *call) endReactions() {
	for item := range c.item.chain {
		c.step.endReaction(reactor{item: item})
	}
	if c.step.tracksGoroutines {
		c.step.endReaction(reactor{goroutine: currentGoroutine()})
	}
}

// reactionTimeLeft returns how much longer an outcome may have to wait for other branches. That never makes
// its call slower than it was, because a timeout may be around it.
func (c *call) reactionTimeLeft(t *turn) (left time.Duration) {
	s := c.step
	ahead := durationOf(t.Event.AtMs) - time.Since(s.began)
	for _, r := range s.reacting {
		age := time.Since(r.began)
		limit := c.run.worker.plain.delays.scale(min(longestDelayOutsideSteps, c.run.LongestWait(age)))
		left = max(left, min(ahead-r.lead, limit-age))
	}
	return min(left, durationOf(t.TookMs)-time.Since(t.began))
}

// awaitReactions returns when no branch is busy with an earlier outcome, or each has had as long as it had
// in the first run.
func (c *call) awaitReactions(t *turn) {
	s, began := c.step, time.Now()
	s.foundBusy = false
	for c.stop == nil && c.run.abortReason() == nil && c.root.ctx.Err() == nil {
		if s.tracksGoroutines && s.paused >= reactionBudget {
			s.forgetGoroutines(nil)
		}
		left := c.reactionTimeLeft(t)
		if left <= 0 {
			return
		}
		if s.tracksGoroutines {
			c.pollGoroutines(t, min(left, max(time.Millisecond, time.Since(began)/2), recheckInterval))
		} else {
			c.sleepUnlocked(c.root.ctx, t.wake, c.nextChange(), min(left, recheckInterval))
		}
	}
}

// pollGoroutines waits for at most d, and then forgets the goroutines that have exited or wait for others.
// The time counts against reactionBudget until it has found a busy one.
func (c *call) pollGoroutines(t *turn, d time.Duration) {
	s, began := c.step, time.Now()
	c.sleepUnlocked(context.Background(), t.wake, nil, d)
	busy := c.run.worker.plain.goroutines.busySince(began)
	if busy != nil {
		s.forgetGoroutines(busy)
	}
	if busy != nil && s.tracksGoroutines {
		s.foundBusy = true
	} else if !s.foundBusy {
		s.paused += time.Since(began)
	}
}
