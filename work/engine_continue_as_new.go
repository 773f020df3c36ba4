package work

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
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

// nextInput returns the input with which the handler that has succeeded continues as new, or nil.
func (r *Run) nextInput() registry.JSON {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return r.journal.pass.nextInput
}

// continueAsNew starts the next generation. If it does not, it changes the result to what has to be
// written instead.
func (w *Worker) continueAsNew(writeCtx context.Context, run *Run, end *result) (continued bool) {
	err := run.writeContinuation(writeCtx, end.nextInput)
	switch failure := jobs.CannotContinue(err); {
	case err == nil:
		return true
	case jobs.Stopping(err):
		err = w.checkRequests(writeCtx, run)
		*end = result{outcome: OutcomeReleased, err: err}
		if output := cmp.Or(run.stopRequests().Output(&run.process, true, nowMs()), jobs.AfterShutdown(&run.process, nowMs())); output != nil {
			*end = endWith(jobs.End{Output: output}, err)
		}
	case failure != nil:
		end.rejected(run, failure, err)
	case rules.RejectedByProxy(err):
		end.rejected(run, &jobs.Failure{Code: FailureRequestTooLarge, Message: err.Error()}, err)
	case errors.Is(err, registry.ErrUnsupported):
		end.rejected(run, &jobs.Failure{Code: FailureHandler, Message: "cannot continue as new: " + err.Error()}, err)
	case errors.Is(err, registry.ErrTerminal), errors.Is(err, registry.ErrNotFound):
		*end = result{outcome: OutcomeReleased, err: errors.Join(ErrProcessEnded, err)}
	default:
		*end = result{outcome: OutcomeLost, err: err}
	}
	return false
}

func (r *Run) writeContinuation(writeCtx context.Context, input registry.JSON) error {
	conversations, ok := r.registry.(registry.Conversations)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Conversations")
	}
	write := func(input registry.JSON, large *registry.LargeValue) error {
		return r.store(writeCtx, func(ctx context.Context) error {
			return conversations.ContinueAsNew(ctx, r.ID(), input, large, *r.granted.Fence())
		})
	}
	if len(input) <= registry.MaxJSONBytes {
		return write(input, nil)
	}
	return r.upload(writeCtx, input, func(large registry.LargeValue) error { return write(large.Placeholder(), &large) })
}
