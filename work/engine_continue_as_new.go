package work

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// continuation is the error with which a handler asks for a new generation.
type continuation struct {
	pass  *pass
	input registry.JSON
	// receipt is the journal's latest when the handler chose the input.
	receipt *journal.Entry
}

func (*continuation) Error() string { return ErrContinueAsNew.Error() }
func (*continuation) Unwrap() error { return ErrContinueAsNew }

func (r *plainRun) continueAsNew(ctx context.Context, text registry.JSON, altered *valuecheck.Alteration) error {
	ctx = unwatched(ctx)
	c := r.enter(ctx, namedCall)
	defer c.leave()
	if c.step.parent != nil && c.misuse == nil {
		return c.end(cannotContinue("the call is inside step %q: make it in the handler", c.step.source))
	}
	if err := c.load(ctx); err != nil {
		return err
	}
	if c.item != nil {
		return c.end(cannotContinue("the call is inside an item of a Map: make it after the Map has returned"))
	}
	if c.cleanup && ctx.Err() == nil { // only a cleanup has a live context after the cancellation
		return cannotContinue("the job is canceled: leave the call out of its cleanup")
	}
	if err := c.tolerate("the next input", altered); err != nil {
		return Fail(FailureOutput, fmt.Errorf("cannot continue as new: %w", err))
	}
	c.askedToContinue = true
	return &continuation{pass: c.pass, input: text, receipt: c.replay.LastReceipt()}
}

func (r *plainRun) shouldContinueAsNew(ctx context.Context, name string) (bool, error) {
	ctx = unwatched(ctx)
	c := r.enter(ctx, namedCall)
	defer c.leave()
	if err := c.load(ctx); err != nil {
		return false, err
	}
	path, caughtUp := c.scope.Child(name), c.replay.CaughtUp()
	if !caughtUp && !c.replay.Has(path) && !rules.Strict(&r.Process) {
		return false, nil // a deploy has added the call to turns that are over
	}
	long := caughtUp && !c.replay.Has(path) && c.replay.Long()
	step := newStepCall(name, func(context.Context) (bool, error) { return long, nil }, nil)
	return typed[bool](c.namedStep(ctx, c.step.path, path, step))
}

func cannotContinue(format string, args ...any) error {
	return Fail(FailureInvalidStep, fmt.Errorf("cannot continue as new: "+format, args...))
}

// acceptContinuation takes the handler's error, and returns the one that ends the attempt. That is nil for
// the error of [ContinueAsNew], which then counts like a result.
func (p *pass) acceptContinuation(err error) error {
	if err == nil && p.stop == nil && p.askedToContinue && !p.run.cancelDelivered() {
		return cannotContinue("the handler has returned a result instead: return the error of work.ContinueAsNew")
	}
	next, ok := errors.AsType[*continuation](err)
	if !ok || p.stop != nil {
		return err
	}
	differs := func(link error) bool {
		other, ok := link.(*continuation)
		return ok && !bytes.Equal(other.input, next.input)
	}
	harmless := func(link error) bool {
		_, isRequest := link.(*continuation)
		// While the handler's context is live, only the handler can have canceled a branch.
		return isRequest || link == context.Canceled && p.root.ctx.Err() == nil
	}
	switch tree := errorTree(err); {
	case next.pass != p:
		return cannotContinue("the error belongs to another run of a handler")
	case slices.ContainsFunc(tree, differs):
		return cannotContinue("the handler has returned requests with different inputs: return only one")
	case !slices.Contains(tree, error(next)):
		return fmt.Errorf("cannot continue as new, because the request is in an error that may hide failures (use %%w or errors.Join): %w", err)
	case joinedWith(err, harmless) != nil:
		return fmt.Errorf("cannot continue as new, because the handler has also failed: %w", err)
	case p.root.calls > 0 || p.replay.LastReceipt() != next.receipt:
		return cannotContinue("a step or wait is still in progress, or has taken a signal since the call: wait for all goroutines first")
	case p.replay.TookWithoutRecord():
		return cannotContinue("work.WaitFor does not record which signals it takes: use work.OnSignal")
	case next.receipt != nil && !p.replay.HasReached(next.receipt):
		return Code(FailureStepChanged, journal.EndsEarly(next.receipt))
	}
	p.nextInput = next.input
	return nil
}
