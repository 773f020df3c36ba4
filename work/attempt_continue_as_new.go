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
func (r *attempt) nextInput() registry.JSON {
	r.journal.mu.Lock()
	defer r.journal.mu.Unlock()
	return r.handler.nextInput
}

// continueAsNew starts the next generation. If it does not, it changes the result to what has to be
// written instead.
func (w *Worker) continueAsNew(writeCtx context.Context, run *attempt, end *result) (continued bool) {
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

func (r *attempt) writeContinuation(writeCtx context.Context, input registry.JSON) error {
	conversations, ok := r.worker.registry.(registry.Conversations)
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
