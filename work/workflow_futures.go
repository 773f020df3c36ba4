package work

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/work/internal/workflow"
)

// workflowFuture returns a future of a workflow. value is called once, when that is done.
func workflowFuture[T any](run *Run, awaited *workflow.Future, value func() (T, error)) *Future[T] {
	f := &Future[T]{future: future{run: run, inWorkflow: awaited}}
	f.value = func() (T, error) {
		result, err := value()
		f.value = func() (T, error) { return result, err }
		return result, err
	}
	return f
}

func failedFuture[T any](err error) *Future[T] { return &Future[T]{future: future{err: err}} }

// workflowOf returns the run of the first future that belongs to a workflow, or nil.
func workflowOf[F Awaitable](futures []F) *Run {
	for _, f := range futures {
		if rules.ValidatePresent("future", f) == nil && f.base().inWorkflow != nil {
			return f.base().run
		}
	}
	return nil
}

// enterGroup begins a call that has some futures as its members.
func enterGroup[F Awaitable](ctx context.Context, run *Run, futures []F) (*workflow.Workflow, []*workflow.Future, error) {
	w, err := run.enterWorkflow(ctx)
	if err != nil {
		return nil, nil, err
	}
	members := make([]*workflow.Future, len(futures))
	for i, f := range futures {
		switch {
		case rules.ValidatePresent("future", f) != nil || f.base().run != run && !f.base().empty:
			w.Fail(Fail(FailureInvalidStep, fmt.Errorf("future %d at %s is nil, or belongs to another job", i, workflow.CallerLine())))
		case f.base().empty:
			members[i] = w.Join(nil, false)
		default:
			members[i] = f.base().inWorkflow
		}
	}
	return w, members, nil
}

func workflowSelect(ctx context.Context, run *Run, futures []Awaitable) (Awaitable, error) {
	w, members, err := enterGroup(ctx, run, futures)
	if err != nil {
		return nil, err
	}
	first, err := w.Select(ctx, members...)
	if err != nil {
		return nil, err
	}
	return futures[first], nil
}

func workflowJoin[T any](ctx context.Context, run *Run, futures []*Future[T], settles bool) *Future[[]T] {
	w, members, err := enterGroup(ctx, run, futures)
	if err != nil {
		return failedFuture[[]T](err)
	}
	futures = slices.Clone(futures)
	group := w.Join(members, settles)
	return workflowFuture(run, group, func() ([]T, error) {
		values, errs := make([]T, len(futures)), make([]error, len(futures))
		for i, f := range futures {
			if f.empty {
				values[i] = f.emptyValue
			} else if members[i].Done() {
				values[i], errs[i] = f.value()
			}
		}
		if group.Failed() && !settles {
			values = nil
		}
		return values, errors.Join(errs...)
	})
}
