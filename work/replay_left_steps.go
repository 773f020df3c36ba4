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
// returns when the context is done again, so that the step is interrupted before it starts.
func (c *call) followCancellation(ctx context.Context, path journal.Path) error {
	if done := ctx.Done(); done == nil || done == c.step.ctx.Done() {
		return nil
	}
	c.step.cancelable = append(c.step.cancelable, cancelableStep{c, ctx, path})
	left := c.orderOf(c.step).Left(path)
	if left == nil {
		return nil
	}
	// The first run got no outcome, so the interruption must not overtake anything.
	t := &turn{Place: journal.Place{Position: c.step.order.End()}, path: path, kind: waitTurn, rank: math.MaxUint64}
	if err := c.inTurn(context.WithoutCancel(ctx), t, nil); err != nil {
		return err
	}
	return c.expectDone(ctx, path, left.AtMs, left.Strict)
}

// noteLeftSteps is called when the function makes a call. A context cannot report its end at once, so it
// asks each.
func (c *call) noteLeftSteps() {
	s := c.step
	if len(s.cancelable) == 0 || s.ctx.Err() != nil || c.stop != nil || c.run.trouble() != nil {
		return
	}
	atMs := uint64(time.Since(s.began).Milliseconds())
	s.cancelable = slices.DeleteFunc(s.cancelable, func(step cancelableStep) bool {
		left := !step.call.over && step.ctx.Err() != nil
		if left {
			c.run.journal.trace.Record(journal.Event{Type: journal.Left, Step: s.path, Path: step.path, AtMs: atMs})
		}
		return left || step.call.over
	})
}
