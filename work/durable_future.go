package work

import (
	"context"
	"reflect"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// Future is a durable wait: a [Timer], an [OnSignal], a [Question], a child from [Spawn], or a [Join]
// of several. Like a step, it has a name that is used once in its scope. Its start is recorded when it
// is created, and its outcome when it is awaited. [Go] returns one too. A future is valid in every
// branch of its job, and in no step.
type Future[T any] struct {
	future
}

// JobID returns the ID of the child that [Spawn] has started, for example to [Cancel] or [Signal] it
// in a step. It is empty for other futures, and if Spawn has failed.
func (f *Future[T]) JobID() string {
	if f == nil {
		return ""
	}
	return f.childID
}

// Await returns the outcome of the wait, and returns the same when it is called again. Until there is one,
// the job's other branches run, and the job is suspended when they all wait.
//
// The error is a [*StepError] if a question expires or a child fails. If ctx ends first, as by
// [WithTimeout], the error matches that of ctx, and the future can be awaited again.
//
// In a plain handler, a suspension returns [ErrWaiting], and other errors are as for [Do]. A job with [Once]
// cannot be suspended, and fails with [FailureCannotWait].
func (f *Future[T]) Await(ctx context.Context) (T, error) {
	if err := present(ctx, "future", f); err != nil {
		return *new(T), err
	}
	return typed[T](f.await(ctx))
}

// Timer starts a durable timer that fires after d, on the cluster's clock. Its value is the time at
// which it was due. A timer that has started keeps its recorded duration.
//
//	if _, err := work.Timer(ctx, run, "grace period", 30*24*time.Hour).Await(ctx); err != nil {
//		return err
//	}
func Timer(ctx context.Context, run *Run, name string, d time.Duration) *Future[time.Time] {
	start := &journal.Entry{Kind: journal.KindTimer, DelayMs: workflow.Milliseconds(d)}
	return newFuture[time.Time](ctx, run, func(h *workflowHost) future { return h.timer(ctx, name, start) })
}

// OnSignal starts a wait for a signal that is sent with [Signal]. When it is awaited, it takes the
// oldest signal of that name that no other wait has taken, even one that arrived earlier.
//
// The name also identifies the wait. A [Scope] applies only to the latter, so each iteration of a
// loop can wait for its own "approve". A signal that does not decode into T is skipped, and shown
// on the job as a warning.
func OnSignal[T any](ctx context.Context, run *Run, name string) *Future[T] {
	return newFuture[T](ctx, run, func(h *workflowHost) future { return h.onSignal(ctx, name, reflect.TypeFor[T]()) })
}
