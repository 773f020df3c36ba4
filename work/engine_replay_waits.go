package work

import (
	"context"
	"math"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// This file orders the waits whose place the trace does not have. Spec 9.10 and 9.12.

// raceTime is how long a wait that is ready gives other goroutines to reach theirs.
const raceTime = 20 * time.Millisecond

// awaitTurn returns when the future may be resolved. Errors: errWithheld, and those that end the attempt.
func (f *plainFuture) awaitTurn(ctx context.Context, c *call) error {
	order := c.orderOf(c.step)
	if c.stop != nil || f.failedUnrecorded() != nil || !order.Replays() || order.Delivered(f.path) || f.impliedSuccess() {
		return nil
	}
	t := &turn{Place: order.PlaceOf(f.path, f.recorded(c)), path: f.path, kind: waitTurn, rank: math.MaxUint64}
	if f.recorded(c) == nil {
		if err := c.inTurn(ctx, t, nil); err != nil {
			return err
		}
	} else if t.Event != nil {
		return nil
	}
	if err := f.yieldToEarlier(ctx, c); err != errInterrupted { // the wait that follows reports that
		return err
	}
	return nil
}

// yieldToEarlier records the outcome of a wait that became ready while the job was suspended. Other
// goroutines may be racing theirs against it, so they go by the time of readiness.
func (f *plainFuture) yieldToEarlier(ctx context.Context, c *call) error {
	if ctx.Err() != nil || !c.replay.StoppedAt(f.path) || inspectStack().handler {
		return nil
	}
	if order := c.step.order; order.Gap(order.End()) != nil { // it is early, and may hold a slot that the missing call needs
		return nil
	}
	if err := c.refresh(ctx, f.progress(c).Condition); err != nil {
		return err
	}
	ready := f.progress(c)
	if !ready.done {
		return nil
	}
	// Times are greater than sequences, so the outcomes of steps come first.
	t := &turn{Place: journal.Place{Position: c.step.order.End()}, path: f.path, tie: ready.Readiness, rank: ready.ReadyMs}
	c.leaveRace()
	c.step.enqueue(t)
	c.racing = t
	c.pause(ctx, c.run.worker.plain.delays.scale(raceTime))
	for c.step.turns[0] != t && c.stop == nil && ctx.Err() == nil {
		c.sleepUnlocked(ctx, t.wake, nil, recheckInterval)
	}
	// The goroutine of the previous wait has its outcome, but may not have claimed its win yet.
	c.pause(ctx, c.step.budgetedPause(c.run.worker.plain.delays.scale(reactionTime)))
	var err error
	if c.stop == nil && ctx.Err() == nil {
		err = f.advance(ctx, c)
	}
	if f.recorded(c) == nil {
		c.leaveRace() // it may block
	}
	return err
}

// leaveRace lets the next wait go. A wait keeps its turn until its outcome has one.
func (c *call) leaveRace() {
	if c.racing != nil {
		c.step.dequeue(c.racing)
		c.racing = nil
	}
}

// impliedSuccess reports that the outcome is that of a child in a group, which has had its turn.
func (f *plainFuture) impliedSuccess() bool { return f.implied != nil && !f.implied.Failure() }
