package work

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// future is the part of a [Future] that does not depend on its type.
type future struct {
	_ [0]func() // keeps Future incomparable, so that == does not become part of the API

	// run has created the future, whose state is in wait.
	run     *Run
	wait    *workflowFuture
	childID string

	// A future without a run has failed with err, or is a group that has nothing to wait for.
	err        error
	empty      bool
	emptyValue any
}

func (f *Future[T]) base() *future { return &f.future }

// newFuture makes a call that returns a future.
func newFuture[T any](ctx context.Context, run *Run, start func(h *workflowHost) future) *Future[T] {
	f, err := makeCall(ctx, run, func(h *workflowHost) (future, error) { return start(h), nil })
	if err != nil {
		f = future{err: err}
	}
	return &Future[T]{f}
}

func (f *future) await(ctx context.Context) (any, error) {
	switch {
	case f.run != nil:
		value, err := makeCall(ctx, f.run, func(h *workflowHost) (any, error) { return h.await(ctx, f) })
		return value, interrupted(f.run, cmp.Or(f.wait.awaited.Path(), "wait"), err)
	case f.empty:
		return f.emptyValue, nil
	}
	return nil, cmp.Or(f.err, present(ctx, "run", nil))
}

// membersOf returns the members of a group, which may be nil, and the first of their runs, or nil.
func membersOf[F Awaitable](futures []F) (members []*future, first *Run) {
	members = make([]*future, len(futures))
	for i, f := range futures {
		if rules.ValidatePresent("future", f) == nil {
			members[i] = f.base()
			first = cmp.Or(first, members[i].run)
		}
	}
	return members, first
}

func checkMembers(ctx context.Context, members []*future) error {
	for i, member := range members {
		if err := present(ctx, fmt.Sprintf("futures[%d]", i), member); err != nil {
			return Fail(FailureInvalidStep, err)
		}
	}
	return nil
}

// groupWithoutRun is for members that are all empty groups, or were created without a run.
func groupWithoutRun(ctx context.Context, members []*future) *future {
	if err := checkMembers(ctx, members); err != nil {
		return &future{err: err}
	}
	return &future{empty: !slices.ContainsFunc(members, func(member *future) bool { return !member.empty })}
}

// sliceOf returns the values of a group as a []T.
func sliceOf[T any](values []any) any {
	slice := make([]T, len(values))
	for i, value := range values {
		slice[i], _ = value.(T)
	}
	return slice
}
