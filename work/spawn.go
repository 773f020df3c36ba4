package work

import (
	"cmp"
	"context"
	"fmt"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work/internal/valuecheck"
)

// Spawn starts a child job, and returns a future for its result. Like a step, the child has a name
// that is used once in its scope, so a replay finds the same child. A worker that has lost its lease
// starts nothing.
//
// The child inherits the job's priority and labels, unless opts set them. It is canceled when the job
// is canceled or finishes, unless it is [Detached]. If it does not succeed, [Future.Await] returns a
// [*StepError] with the child's code, or with its state if it was canceled or abandoned.
//
// If ctx is done, no child starts, and the future has an interruption. For a [Detached] or [Compensating]
// child, the job also gets a warning.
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
	if run.inWorkflow() {
		return workflowSpawn[T](ctx, run, name, kind, input, opts)
	}
	ctx = unwatched(ctx)
	f := new(Future[T])
	f.check = func(c *call) progress { return c.childProgress(f.child.Child) }
	f.resolve = func(ctx context.Context, c *call) (*journal.Entry, error) {
		for {
			if err := c.refresh(ctx, f.check(c).Condition); err != nil {
				return nil, err
			}
			if child := c.run.journal.children.finished[f.child.Child]; child != nil {
				return child.Outcome(f.path, f.child), nil
			}
			if err := c.awaitEvent(ctx, c.waitFor(ctx, f.check)); err != nil {
				return nil, err
			}
		}
	}
	f.result = func(ctx context.Context, c *call, outcome *journal.Entry) (T, error) {
		value, err := c.childResult(ctx, f.child, outcome)
		if err != nil {
			var none T
			return none, err
		}
		return decodeReceived[T](c, f.child.Path, &journal.Entry{Name: f.child.Path.String(), Sequence: f.child.Sequence, Value: value})
	}
	var child registry.ProcessRegistration
	var invalid error
	var altered *valuecheck.Alteration
	if run != nil { // an input's MarshalJSON is the handler's code, so it runs without the lock
		child, invalid = run.newChild(kind, input, opts)
		if invalid == nil {
			altered = run.alterationOfChild(kind, input)
		}
	}
	f.verify = func(c *call, outcome *journal.Entry) error {
		if outcome != nil && !rules.Strict(&run.process) {
			return nil // 0.3.0 has let a job use the result of a child whose kind was renamed since
		}
		return c.checkChildKind(f.path, kind)
	}
	f.create(ctx, run, name, journal.KindSpawn, func(c *call) error {
		if c.replay.Start(f.path) != nil {
			return nil
		}
		rejected := c.tolerate(fmt.Sprintf("the input of child %q", f.path), altered)
		return c.spawn(ctx, &f.future, child, cmp.Or(invalid, rejected))
	})
	return f
}

// Detached makes a child of [Spawn] the root of a tree of its own. It keeps running when its parent
// is canceled or finishes, and retention treats it like a job with [CausedBy].
func Detached() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Detached = true }
}

// Compensating protects a child of [Spawn] that undoes other work, such as a refund: the cancellation of
// its parent does not reach it. As after any cleanup, the parent can then be continued only with --from.
//
// Before storage format 4, the child is protected only until its parent has finished, so await it.
func Compensating() Option {
	return func(r *registry.ProcessRegistration) { parentLinkOf(r).Compensating = true }
}
