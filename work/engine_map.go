package work

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
)

func (r *plainRun) runMap(ctx context.Context, name string, count, limit int, itemAt func(int) mapCall) error {
	errs := make([]error, count)
	outer := Scope(ctx, name)
	slots := r.openSlots(outer, limit)
	defer slots.close()
	var running sync.WaitGroup
	for i := range count {
		item := itemAt(i)
		inner := scopeOf(Scope(outer, strconv.Itoa(i)))
		slot := slots.acquire()
		if slot == nil {
			break
		}
		inner.item = slot
		ctx := context.WithValue(outer, scopeKey{}, inner)
		if errs[i] = r.mayProceedIn(ctx); errs[i] != nil {
			slots.release(slot, errs[i])
			break
		}
		running.Go(func() {
			errs[i] = errGoexit // stays only if fn does not return
			defer func() {
				if panicked := recover(); panicked != nil {
					errs[i] = panicError(panicked)
				}
				slots.release(slot, errs[i])
			}()
			errs[i] = item.run(ctx)
			probeError(errs[i])
			if errs[i] == nil || len(stepErrorPaths(errs[i])) > 0 {
				slots.step.pass.joinLines(inner.path)
			}
		})
	}
	running.Wait()
	all := errors.Join(errs...)
	if all == nil {
		return nil
	}
	// The handler must not react to a failure before all items have run.
	if errors.Is(all, ErrWaiting) {
		r.logIgnored(all)
		return ErrWaiting
	}
	if stop := r.mayProceedIn(outer); stop != nil {
		return stop
	}
	first := firstError(errs)
	if len(stepErrorPaths(first)) == 0 {
		return first
	}
	// The mark precedes those of inner maps, because the list may be cut.
	mark := slots.scope.Child(journal.MapMark)
	return &mapError{first, slices.Insert(stepErrorPaths(all), 0, mark)}
}

// mayProceedIn is mayProceed for the scope of ctx. Skipping a scope skips its calls, so it too must wake a
// suspended job, and keep the steps around it from being recorded.
func (r *plainRun) mayProceedIn(ctx context.Context) error {
	r.Journal.Lock()
	defer r.Journal.Unlock()
	s := plainScopeOf(ctx)
	step := cmp.Or(s.step, &r.pass.root)
	c := step.newCall(deprecatedCall)
	return c.mayProceed(string(s.path))
}
