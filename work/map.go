package work

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
)

// Map calls fn for each item, at most limit at a time, and returns the results in the order of the items.
// Item i has the scope "name/i", so fn can use the same step names for all. The items must be the same in
// every replay: take them from the job's input, or from the result of a step.
//
//	pages, err := work.Map(ctx, run, "pages", urls, 8, func(ctx context.Context, url string) (string, error) {
//		return work.Do(ctx, run, "fetch", func(ctx context.Context) (string, error) { return fetch(ctx, url) })
//	})
//
// Items start in their order, and all of them run even if some fail. Unlike with a semaphore or an errgroup,
// a replay thus makes the same calls whatever its timing. The error is that of the first item that has one, but a
// [StepError] only if no item has another error, and that of [Fail] only if none has one that is retried.
//
// In a workflow, each item is a branch, as with [Go], and an error that is retried ends the attempt at once.
func Map[T, R any](ctx context.Context, run *Run, name string, items []T, limit int, fn func(ctx context.Context, item T) (R, error)) ([]R, error) {
	if err := cmp.Or(present(ctx, "run", run), rules.ValidatePresent("fn", fn)); err != nil {
		return nil, err
	}
	if limit < 1 {
		return nil, Fail(FailureInvalidStep, fmt.Errorf("map %q has the limit %d: give at least 1", name, limit))
	}
	if run.inWorkflow() {
		return workflowMap(ctx, run, name, items, limit, fn)
	}
	results, errs := make([]R, len(items)), make([]error, len(items))
	outer := Scope(ctx, name)
	slots := run.openSlots(outer, limit)
	defer slots.close()
	var running sync.WaitGroup
	for i, item := range items {
		inner := scopeOf(Scope(outer, strconv.Itoa(i)))
		if inner.item = slots.acquire(); inner.item == nil {
			break
		}
		ctx := context.WithValue(outer, scopeKey{}, inner)
		if errs[i] = run.mayProceedIn(ctx); errs[i] != nil {
			slots.release(inner.item, errs[i])
			break
		}
		running.Go(func() {
			errs[i] = errGoexit // stays only if fn does not return
			defer func() {
				if panicked := recover(); panicked != nil {
					errs[i] = panicError(panicked)
				}
				slots.release(inner.item, errs[i])
			}()
			results[i], errs[i] = fn(ctx, item)
			probeError(errs[i])
			if errs[i] == nil || len(stepErrorPaths(errs[i])) > 0 {
				slots.step.pass.joinLines(inner.path)
			}
		})
	}
	running.Wait()
	all := errors.Join(errs...)
	if all == nil {
		return results, nil
	}
	// The handler must not react to a failure before all items have run.
	if errors.Is(all, ErrWaiting) {
		run.logIgnored(all)
		return results, ErrWaiting
	}
	if stop := run.mayProceedIn(outer); stop != nil {
		return results, stop
	}
	first := firstError(errs)
	if len(stepErrorPaths(first)) == 0 {
		return results, first
	}
	// The mark precedes those of inner maps, because the list may be cut.
	mark := slots.scope.Child(journal.MapMark)
	return results, &mapError{first, slices.Insert(stepErrorPaths(all), 0, mark)}
}
