package work

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// ErrContinueAsNew matches the error of [ContinueAsNew], which middleware should not count as a failure.
var ErrContinueAsNew = errors.New("job continues as new")

// ContinueAsNew starts the job over with the given input and an empty journal, which keeps a job that
// never ends cheap: see [ShouldContinueAsNew]. Return its error. In a workflow, a call that succeeds does
// not return, and a call in a deferred function fails the job. The other branches are canceled, and can
// clean up first.
//
// The job keeps its ID, options, keys, budget, streams and unread signals, and callers keep waiting for its
// result. Its steps get new idempotency keys, and it takes the [HandlerVersion] of its next attempt. A
// job that has been canceled does not continue. Its open questions are withdrawn.
//
// The call must not be inside a step, [Go] or an item of [Map], and the attached children must have
// finished. Otherwise the job fails with [FailureInvalidStep].
//
// # In a plain job
//
// The job continues when the handler returns the error, which may be wrapped if Unwrap leads to it. If it is
// joined with another error than [context.Canceled], the attempt fails with that one. The job also fails with
// FailureInvalidStep if the handler returns a result instead, or takes another signal first.
func ContinueAsNew(ctx context.Context, run *Run, input any) error {
	if err := present(ctx, "run", run); err != nil {
		return err
	}
	text, err := encode("input", input)
	if err != nil {
		return Fail(FailureOutput, fmt.Errorf("cannot continue as new: %w", err))
	}
	altered := valuecheck.AlterationOfInput(input) // which runs the handler's code, and so must not hold the lock
	_, err = makeCall(ctx, run, func(h *workflowHost) (any, error) {
		if p, isPlain := run.attempt.engine.(*plainHost); isPlain && !workflow.InBranch() {
			return nil, p.askToContinue(ctx, text, altered)
		}
		return nil, h.continueAsNew(ctx, text, altered)
	})
	return err
}

// ShouldContinueAsNew reports whether the job's journal has 1,000 finished steps and waits, or 2 MiB of
// their values. It is a step with the given name, so that a replay gets the same answer, and its errors
// are those of [Do]. Adding the call takes a new [HandlerVersion].
func ShouldContinueAsNew(ctx context.Context, run *Run, name string) (bool, error) {
	return Do(ctx, run, name, func(context.Context) (bool, error) { return run.attempt.engine.host().journalIsLong(), nil })
}
