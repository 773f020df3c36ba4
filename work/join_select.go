package work

import (
	"context"
	"errors"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// Awaitable is a [Future] of any type.
type Awaitable interface{ base() *future }

// All waits until all futures have succeeded, and returns their values in the same order. As soon as
// one has failed, it returns the [*StepError] of each that has failed so far, joined, and leaves the
// others running. It is short for Join(ctx, futures...).Await(ctx).
//
// A job that waits for children is suspended once and woken once, however many there are.
func All[T any](ctx context.Context, futures ...*Future[T]) ([]T, error) {
	return Join(ctx, futures...).Await(ctx)
}

// Join returns the future that [All] awaits. Pass it to [Select] with a [Timer] to give the wait a
// deadline. It needs no name.
func Join[T any](ctx context.Context, futures ...*Future[T]) *Future[[]T] {
	return join(ctx, journal.GroupAll, futures)
}

// Settle is like [Join], but waits until every future has succeeded or failed. Await then returns the
// values, with zero values for the failures, together with the joined errors. Await a future itself
// to get its own error.
func Settle[T any](ctx context.Context, futures ...*Future[T]) *Future[[]T] {
	return join(ctx, journal.GroupSettle, futures)
}

func join[T any](ctx context.Context, kind journal.Group, futures []*Future[T]) *Future[[]T] {
	members, run := membersOf(futures)
	if run != nil {
		return newFuture[[]T](ctx, run, func(h *workflowHost) future { return h.join(ctx, kind, members, sliceOf[T]) })
	}
	group := groupWithoutRun(ctx, members)
	if group.empty && len(members) > 0 {
		values := make([]any, len(members))
		for i, member := range members {
			values[i] = member.emptyValue
		}
		group.emptyValue = sliceOf[T](values)
	}
	return &Future[[]T]{*group}
}

// Select waits until one of the futures has succeeded or failed, and returns it. Its Await then
// returns at once. The others remain pending: no signal is consumed, and no child is canceled.
//
// The future whose outcome was recorded first wins, so a replay gets the same one. A branch
// of [Go] that loses keeps running, and taking signals, until its context is canceled. Errors are as for [Future.Await].
//
//	approval, deadline := work.OnSignal[bool](ctx, run, "approve"), work.Timer(ctx, run, "deadline", 72*time.Hour)
//	first, err := work.Select(ctx, approval, deadline)
func Select(ctx context.Context, futures ...Awaitable) (Awaitable, error) {
	if len(futures) == 0 {
		return nil, Fail(FailureInvalidStep, errors.New("work.Select needs at least one future"))
	}
	err := rules.ValidateContext(ctx)
	if err != nil {
		return nil, err
	}
	first := 0
	if members, run := membersOf(futures); run != nil {
		first, err = makeCall(ctx, run, func(h *workflowHost) (int, error) { return h.selectFirst(ctx, members) })
		err = interrupted(run, "select", err)
	} else {
		_, err = groupWithoutRun(ctx, members).await(ctx)
	}
	if err != nil {
		return nil, err
	}
	return futures[first], nil
}
