package work

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

// This file delays an outcome whose turn has come, so that goroutines and native timeouts react to it as
// they did in the first run. Spec 9.12.

const (
	// Go is not told when a goroutine has reacted to an outcome. Two outcomes in a row are therefore as
	// far apart as they were, up to reactionTime, or rankDelay after a failure. reactionBudget bounds the
	// former in a function with many outcomes, together with the search for goroutines that need longer.
	reactionTime   = 5 * time.Millisecond
	reactionBudget = time.Second
	// breakJitter bounds the random delay of a recorded outcome under `holdfast break`.
	breakJitter = 20 * time.Millisecond
)

// pace delays an outcome whose turn has come, as far as the first run and the mode require.
func (c *call) pace(ctx context.Context, t *turn, replayed bool) error {
	if !replayed && !t.queued {
		return nil
	}
	c.overdue = c.overdue || t.overdue()
	if c.mode == paced && t.wasReceived() && c.mayPace(t) {
		left, ofCall := durationOf(t.Event.AtMs)-time.Since(c.step.began), durationOf(t.TookMs)-time.Since(t.began)
		switch {
		case c.deliveredEarly: // the calls have changed places
			left = ofCall
		case c.step.order.Knows(t.path): // a call that comes sooner than it did must not outlast a timeout around it
			left = min(left, ofCall)
		}
		c.pause(c.root.ctx, left)
	}
	pause := c.reactionPause(t)
	if c.run.worker.chaosURL != "" {
		pause = max(0, pause) + rand.N(breakJitter)
	}
	c.pause(context.Background(), pause)
	if t.wasReceived() {
		c.awaitReactions(t)
	}
	if t.wasGivenUp() && ctx.Done() != nil {
		return c.awaitGivingUp(ctx, t)
	}
	return nil
}

// reactionPause returns how much longer the goroutine that got the previous outcome may need.
func (c *call) reactionPause(t *turn) time.Duration {
	s, limit := c.step, c.run.worker.plain.delays.scale(reactionTime)
	if !t.Overlapped && !c.overlapping() {
		return 0
	}
	if t.Event == nil {
		return limit - time.Since(s.lastEvent)
	}
	if t.Previous == nil {
		return 0
	}
	if previous := c.replay.Outcome(t.Previous.Path); previous != nil && previous.Failure() {
		return min(durationOf(t.PauseMs), c.run.worker.plain.delays.scale(rankDelay)) - time.Since(s.lastEvent)
	}
	return s.budgetedPause(min(durationOf(t.PauseMs), limit))
}

// budgetedPause returns how much of d is left since the latest event, and counts that against reactionBudget.
func (s *stepRun) budgetedPause(d time.Duration) time.Duration {
	pause := min(d, reactionBudget-s.paused) - time.Since(s.lastEvent)
	s.paused += max(0, pause)
	return pause
}

// awaitGivingUp lets the caller's context end again, as it had before the first run got the outcome.
func (c *call) awaitGivingUp(ctx context.Context, t *turn) error {
	delays := c.run.worker.plain.delays
	began, strict, budget := time.Now(), t.Strict && c.strict(), delays.timeout
	defer func() { c.repeatedTimeouts += time.Since(began) }()
	limit := durationOf(c.run.Process.Policy.AttemptMs)
	if strict && limit > 0 {
		budget = limit / 2 // the timeouts of all earlier attempts add up
	} else if limit > 0 {
		budget = min(budget, limit/2)
	}
	left := budget - c.repeatedTimeouts
	affordable := durationOf(t.TookMs) < left
	if c.mode != instant || strict && (limit == 0 || affordable) {
		c.pause(ctx, durationOf(t.Event.AtMs)+c.run.replayTimeout())
		if err := c.stopError(); err != nil || ctx.Err() != nil || !t.Strict || c.run.StopRequested() {
			return err
		}
		return c.diverge(fmt.Sprintf("a live context for %q", t.path), "its cancellation or timeout", "")
	}
	// Short timeouts are cheap to repeat. A group's cancellation follows its first error within moments.
	if affordable {
		c.pause(ctx, left)
	} else if !t.Event.Deadline && ctx.Done() != c.step.ctx.Done() {
		c.pause(ctx, delays.scale(maxRankDelay))
	}
	c.instantlyGivenUp = c.instantlyGivenUp || ctx.Err() == nil
	return nil
}

// pause returns after d, or when ctx is done or the attempt has to end.
func (c *call) pause(ctx context.Context, d time.Duration) {
	d = min(d, c.run.LongestWait(0))
	for until := time.Now().Add(d); d > 0 && ctx.Err() == nil && c.stop == nil && c.run.abortReason() == nil; d = time.Until(until) {
		c.sleepUnlocked(ctx, nil, c.nextChange(), min(d, recheckInterval))
	}
}
