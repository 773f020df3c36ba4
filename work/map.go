package work

import (
	"cmp"
	"context"
	"fmt"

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
// Each item is a branch, as with [Go], so only its steps run in parallel.
// Items start in their order, and all of them run even if some fail for
// good. An error that is retried ends the attempt at once. Map's error is that of the first item that has one,
// but a [StepError] only if no item has another error.
func Map[T, R any](ctx context.Context, run *Run, name string, items []T, limit int, fn func(ctx context.Context, item T) (R, error)) ([]R, error) {
	if err := cmp.Or(present(ctx, "run", run), rules.ValidatePresent("fn", fn)); err != nil {
		return nil, err
	}
	if limit < 1 {
		return nil, Fail(FailureInvalidStep, fmt.Errorf("map %q has the limit %d: give at least 1", name, limit))
	}
	results := make([]R, len(items))
	itemAt := func(i int) mapCall {
		item := items[i]
		return mapCall{item: item, run: func(ctx context.Context) (err error) {
			results[i], err = fn(ctx, item)
			return err
		}}
	}
	_, err := makeCall(ctx, run, func(h *workflowHost) (any, error) { return nil, h.runMap(ctx, name, len(items), limit, itemAt) })
	return results, err
}

// mapCall is the call of a map's function for one item.
type mapCall struct {
	item any
	run  func(context.Context) error
}
