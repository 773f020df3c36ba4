package work

import (
	"context"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// Spawn starts a child job, and returns a future for its result. Like a step, the child has a name
// that is used once in its scope, so a replay finds the same child. A worker that has lost its lease
// starts nothing.
//
// The child inherits the job's priority and labels, unless opts set them. It is canceled when the job
// is canceled or finishes, unless it is [Detached]. A handler that returns a result without awaiting such a
// child fails with [FailureInvalidStep]. If the child does not succeed, [Future.Await] returns a
// [*StepError] with the child's code, or with its state if it was canceled or abandoned.
//
// If ctx is done, no child starts, the future has an error as for [Do], and the job gets a warning.
//
// Spawn does not block. Children are registered in batches, within milliseconds and before the next
// step or wait begins. A job can have [registry.MaxChildren] children, and a tree
// [registry.MaxTreeDepth] levels below its root. A call that exceeds a limit, has an invalid input, or
// uses [ID], [CausedBy], [Unique], [Debounce] or the [Serial] key of an ancestor fails the job with
// [FailureInvalidStep], and children that have not been registered yet are not started.
//
//	for _, q := range queries {
//		searches = append(searches, work.Spawn[Hits](ctx, run, "search/"+q.ID, "search", q))
//	}
//	hits, err := work.All(ctx, searches...)
func Spawn[T any](ctx context.Context, run *Run, name, kind string, input any, opts ...Option) *Future[T] {
	return newFuture[T](ctx, run, func(h *workflowHost) future { return h.spawn(ctx, name, kind, input, opts, reflect.TypeFor[T]()) })
}

// Detached makes a child of [Spawn] the root of a tree of its own. It keeps running when its parent
// is canceled or finishes, and retention treats it like a job with [CausedBy].
func Detached() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Detached = true }
}

// Compensating protects a child of [Spawn] that undoes other work, such as a refund: the cancellation of
// its parent does not reach it. As after any cleanup, the parent can then be continued only with --from.
func Compensating() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Compensating = true }
}
