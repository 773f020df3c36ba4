package work

import (
	"context"
	"slices"
)

// Hooks observe submissions, attempts and steps, for tracing and metrics. Package otelwork has hooks
// for OpenTelemetry. Any of the fields may be nil.
//
// A hook is called when its operation starts. It returns the context for the operation, which is ctx
// or one that adds values to it, and a function, or nil, that is called once when the operation is
// over. Both are called concurrently and must not block. They must not call steps, waits or
// [Run.Progress]. [Run.Now] panics until the workflow has started, which is after Attempt.
type Hooks struct {
	// Submit is called for each job of [Submit] and [SubmitAll], and for each child that [Spawn]
	// starts, but not when that call is replayed. It may change the job's labels, within the limits
	// [registry.MaxLabels] and [registry.MaxLabelBytes].
	Submit func(ctx context.Context, kind string, labels map[string]string) (context.Context, func(Job, error))
	// Attempt is called once for each attempt, before any [Middleware]. The attempt is over when its
	// outcome has been written. code is the failure code if the outcome is [OutcomeFailed] or
	// [OutcomeRetried], and err is the error, if any, that the worker logs.
	Attempt func(ctx context.Context, run *Run) (context.Context, func(outcome Outcome, code string, err error))
	// Step is called for each run of a step's function, so not for a replayed step. name is as in
	// [StepError.Step]. The outcome is the step's own: [OutcomeRetried] if the function will run again,
	// [OutcomeWaiting] if it has snoozed or the job is suspended, and [OutcomeCancelled] if the caller's
	// context has interrupted it. The hook's time counts toward the step's timeout.
	Step func(ctx context.Context, run *Run, name string) (context.Context, func(outcome Outcome, code string, err error))
}

type hooksKey struct{}

// ContextWithHooks returns a context whose submissions call the hooks. If it is passed to [Worker.Run],
// so do the worker's attempts, and the steps and submissions of its handlers. Hooks that ctx already has
// are called first.
func ContextWithHooks(ctx context.Context, hooks Hooks) context.Context {
	return context.WithValue(ctx, hooksKey{}, append(slices.Clip(hooksOf(ctx)), hooks))
}
