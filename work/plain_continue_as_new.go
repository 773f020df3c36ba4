package work

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// continuation is the error with which a plain handler asks for a new generation.
type continuation struct {
	input registry.JSON
	// receipt is the latest signal that the job had taken when the handler chose the input.
	receipt *journal.Entry
}

func (*continuation) Error() string { return ErrContinueAsNew.Error() }
func (*continuation) Unwrap() error { return ErrContinueAsNew }

// askToContinue returns the request, which takes effect when the handler returns it.
func (p *plainHost) askToContinue(ctx context.Context, input registry.JSON, altered *valuecheck.Alteration) error {
	w, err := p.enterWorkflow(ctx)
	if err != nil {
		return err
	}
	if w.CancelReason() != nil {
		if ctx.Err() == nil { // only a cleanup has a live context now
			return cannotContinue("the job is canceled: leave the call out of its cleanup")
		}
		return ErrCancelRequested
	}
	return p.locked(func(*baseCall) error {
		if err := p.tolerate("the next input", altered); err != nil {
			return Fail(FailureOutput, fmt.Errorf("cannot continue as new: %w", err))
		}
		p.asked = &continuation{input, p.replay.LastReceipt()}
		return p.asked
	})
}

func cannotContinue(problem string) error {
	return Fail(FailureInvalidStep, errors.New("cannot continue as new: "+problem))
}

// acceptContinuation takes the handler's error. It returns the next input instead, if that is all the error has.
func (p *plainHost) acceptContinuation(err error) (registry.JSON, error) {
	// The handler may have stopped goroutines of its own.
	isFailure := func(link error) bool {
		return len(errorTree(link)) == 1 && link != ErrContinueAsNew && link != context.Canceled
	}
	isOtherRequest := func(link error) bool {
		other, ok := link.(*continuation)
		return ok && (p.asked == nil || !slices.Equal(other.input, p.asked.input))
	}
	switch tree := errorTree(err); {
	case slices.ContainsFunc(tree, isOtherRequest):
		return nil, cannotContinue("the handler has returned another request than its latest: return only that one")
	case p.asked == nil || p.loop.Halted() != nil:
		return nil, err
	case p.cancelReason() != nil && errors.Is(err, ErrContinueAsNew):
		return nil, ErrCancelRequested
	case err == nil && p.cancelReason() == nil:
		return nil, cannotContinue("the handler has returned a result instead: return the error of work.ContinueAsNew")
	case !errors.Is(err, ErrContinueAsNew):
		return nil, err
	case slices.ContainsFunc(tree, isFailure):
		return nil, fmt.Errorf("cannot continue as new, because the handler has also failed: %w", err)
	case p.lastReceipt() != p.asked.receipt:
		return nil, cannotContinue("a wait has taken a signal since the call of work.ContinueAsNew: make that call last")
	}
	return p.asked.input, nil
}

func (p *plainHost) lastReceipt() *journal.Entry {
	p.attempt.Journal.Lock()
	defer p.attempt.Journal.Unlock()
	return p.replay.LastReceipt()
}
