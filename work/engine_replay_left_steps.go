package work

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

// The interruption of a step is recorded after its function has returned. This file keeps a step from
// starting again if the handler canceled it, carried on without waiting, and was killed. Spec 9.15.

type cancelableStep struct {
	call *call
	ctx  context.Context
	path journal.Path
}

// followCancellation is called for a step without an outcome. If an earlier run has left the step, it
// returns when the function has caught up, and so has canceled it again if that was part of its path.
func (c *call) followCancellation(ctx context.Context, path journal.Path) error {
	if done := ctx.Done(); done == nil || done == c.step.ctx.Done() {
		return nil
	}
	c.step.cancelable = append(c.step.cancelable, cancelableStep{c, ctx, path})
	order := c.orderOf(c.step)
	if !order.Left(path) {
		return nil
	}
	c.overlapped = true // it was, although it may be the first call now
	t := &turn{Place: order.PlaceOf(path, nil), path: path, kind: waitTurn, rank: math.MaxUint64}
	return c.inTurn(context.WithoutCancel(ctx), t, nil)
}

// noteLeftSteps is called when the function makes a call. A context cannot report its end at once, so it
// asks each.
func (c *call) noteLeftSteps() {
	s := c.step
	if len(s.cancelable) == 0 || s.ctx.Err() != nil || c.stop != nil || c.run.abortReason() != nil {
		return
	}
	atMs := uint64(time.Since(s.began).Milliseconds())
	s.cancelable = slices.DeleteFunc(s.cancelable, func(step cancelableStep) bool {
		left := !step.call.over.Load() && step.ctx.Err() != nil
		if left {
			c.run.trace.Record(journal.Event{Type: journal.Left, Step: s.path, Path: step.path, AtMs: atMs})
		}
		return left || step.call.over.Load()
	})
}

// waiveLeftSteps is called when the handler has returned interruptions in order to be retried. It has
// waited for those steps after all, and the retry must run them.
func (c *call) waiveLeftSteps(ctx context.Context, paths []journal.Path) {
	trace, order := c.run.trace, c.orderOf(c.step)
	before := trace.Len()
	for _, path := range paths {
		if order.Left(path) && c.replay.Outcome(path) == nil {
			c.note(c.step, journal.Event{Type: journal.Waived, Path: path})
		}
	}
	if trace.Len() > before {
		_ = c.run.storeTrace(ctx, trace.Len()) // otherwise the next attempt fails in the same way, and tries again
	}
}
