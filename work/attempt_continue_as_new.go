package work

import (
	"cmp"
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// nextInput returns the input with which the handler that has succeeded continues as new, or nil.
func (a *attempt) nextInput() registry.JSON {
	a.Journal.Lock()
	defer a.Journal.Unlock()
	return a.handler.nextInput
}

// continueAsNew starts the next generation. If it does not, it changes the result to what has to be
// written instead.
func (w *Worker) continueAsNew(writeCtx context.Context, a *attempt, end *result) (continued bool) {
	err := a.writeContinuation(writeCtx, end.nextInput)
	switch failure := jobs.CannotContinue(err); {
	case err == nil:
		return true
	case jobs.Stopping(err):
		err = w.checkRequests(writeCtx, a)
		*end = result{outcome: OutcomeReleased, err: err}
		if output := cmp.Or(a.stopRequests().Output(&a.Process, true, nowMs()), jobs.AfterShutdown(&a.Process, nowMs())); output != nil {
			*end = endWith(jobs.End{Output: output}, err)
		}
	case failure != nil:
		end.rejected(a, failure, err)
	case rules.RejectedByProxy(err):
		end.rejected(a, &jobs.Failure{Code: FailureRequestTooLarge, Message: err.Error()}, err)
	case errors.Is(err, registry.ErrUnsupported):
		end.rejected(a, &jobs.Failure{Code: FailureHandler, Message: "cannot continue as new: " + err.Error()}, err)
	case errors.Is(err, registry.ErrTerminal), errors.Is(err, registry.ErrNotFound):
		*end = result{outcome: OutcomeReleased, err: errors.Join(ErrProcessEnded, err)}
	default:
		*end = result{outcome: OutcomeLost, err: err}
	}
	return false
}

func (a *attempt) writeContinuation(writeCtx context.Context, input registry.JSON) error {
	conversations, ok := a.worker.registry.(registry.Conversations)
	if !ok {
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the worker's registry does not implement registry.Conversations")
	}
	write := func(input registry.JSON, large *registry.LargeValue) error {
		return a.Store(writeCtx, func(ctx context.Context) error {
			return conversations.ContinueAsNew(ctx, a.ID(), input, large, *a.Granted.Fence())
		})
	}
	if len(input) <= registry.MaxJSONBytes {
		return write(input, nil)
	}
	return a.Upload(writeCtx, input, func(large registry.LargeValue) error { return write(large.Placeholder(), &large) })
}
