package work_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/work"
)

// fanOut is a parent's handler that gets the results of n children, in the order in which it awaits them.
type fanOut func(ctx context.Context, run *work.Run, n int) ([]int, error)

func inBatches(size int, opts ...work.Option) fanOut {
	return func(ctx context.Context, run *work.Run, n int) (results []int, _ error) {
		for from := 0; from < n; from += size {
			var parts []*work.Future[int]
			for i := from; i < from+size; i++ {
				parts = append(parts, work.Spawn[int](ctx, run, fmt.Sprint(i), "part", i, opts...))
			}
			some, err := work.All(ctx, parts...)
			if err != nil {
				return nil, err
			}
			results = append(results, some...)
		}
		return results, nil
	}
}

func inAWindow(size int) fanOut {
	return func(ctx context.Context, run *work.Run, n int) (results []int, _ error) {
		var open []work.Awaitable
		for i := 0; len(results) < n; {
			for ; i < n && len(open) < size; i++ {
				open = append(open, work.Spawn[int](ctx, run, fmt.Sprint(i), "part", i))
			}
			first, err := work.Select(ctx, open...)
			if err != nil {
				return nil, err
			}
			result, err := first.(*work.Future[int]).Await(ctx)
			if err != nil {
				return nil, err
			}
			results = append(results, result)
			open = slices.DeleteFunc(open, func(f work.Awaitable) bool { return f == first })
		}
		return results, nil
	}
}

// startFanOut starts a parent of n children, which one worker runs one by one with part.
func startFanOut(t *testing.T, r *readCounter, parent fanOut, n int, part func(i int) error, opts ...work.WorkerOption) {
	quiet := work.WithLogger(slog.New(slog.DiscardHandler))
	parents := work.NewWorker(r, append(opts, quiet)...)
	work.Handle(parents, "parent", parent)
	runUntilCleanup(t, parents)
	parts := work.NewWorker(r.Registry, quiet, work.WithConcurrency(1))
	work.Handle(parts, "part", func(_ context.Context, _ *work.Run, i int) (int, error) { return i, part(i) })
	runUntilCleanup(t, parts)
	submit(t, r.Registry, "parent", n)
}

// slowPart takes so long that its parent is suspended.
func slowPart(int) error {
	time.Sleep(time.Second)
	return nil
}

// awaitFanOut returns the parent's results and its number of attempts, and checks that it has each result once.
func awaitFanOut(t *testing.T, r *readCounter, n int) (results []int, attempts int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
	defer cancel()
	results, err := work.Await[[]int](ctx, r.Registry, "parent")
	check(t, err)
	if distinct := slices.Compact(slices.Sorted(slices.Values(results))); len(results) != n || len(distinct) != n {
		t.Fatalf("the results of %d children are %v", n, results)
	}
	job, err := work.Status(ctx, r.Registry, "parent")
	check(t, err)
	return results, int64(job.Runs.Attempts)
}

// checkLinearReads fails unless three times the children cost at most four times the reads. Quadratic
// reads would be nine times as many. It returns the attempts of the larger parent.
func checkLinearReads(t *testing.T, parent fanOut, n int, part func(int) error, opts ...work.WorkerOption) (attempts int64) {
	measure := func(n int) (records, events int64) {
		synctest.Test(t, func(t *testing.T) {
			r := countReads(memory.New())
			startFanOut(t, r, parent, n, part, opts...)
			var results []int
			results, attempts = awaitFanOut(t, r, n)
			if !slices.IsSorted(results) {
				t.Errorf("the results are not in the order in which the children finished: %v", results)
			}
			records, events = r.records.Load(), r.events.Load()
		})
		t.Logf("%d children: %d attempts read %d records and %d events", n, attempts, records, events)
		return records, events
	}
	fewRecords, fewEvents := measure(n)
	records, events := measure(3 * n)
	if records > 4*fewRecords || events > 4*fewEvents {
		t.Error("the reads grow faster than the children")
	}
	return attempts
}

var fanOuts = []struct {
	name   string
	parent fanOut
	n      int
}{
	{"batches", inBatches(10), 50},
	{"detached batches", inBatches(10, work.Detached()), 80},
	{"window", inAWindow(10), 30},
	{"as they finish", inAWindow(90), 30},
}

func TestFanOut_ReadsAreLinear(t *testing.T) {
	slowtest.Mark(t)
	for _, tc := range fanOuts {
		t.Run(tc.name, func(t *testing.T) {
			// With one slot the parent does not linger, so each wait costs a replay.
			if attempts := checkLinearReads(t, tc.parent, tc.n, slowPart, work.WithConcurrency(1)); attempts < 15 {
				t.Errorf("the parent had only %d attempts", attempts)
			}
		})
	}
}

// Without the cache, a replay has to read everything again. An attempt still reads it only once.
func TestFanOut_ReadsOfOneAttemptAreLinearWithoutTheCache(t *testing.T) {
	slowtest.Mark(t)
	fastPart := func(int) error {
		time.Sleep(2 * time.Millisecond)
		return nil
	}
	for _, tc := range fanOuts {
		t.Run(tc.name, func(t *testing.T) { checkLinearReads(t, tc.parent, tc.n, fastPart, work.WithJournalCache(0)) })
	}
}

// That happens if the cluster's clock is set back.
func TestFanOut_FindsAChildThatTheListsByTimeMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := countReads(memory.New())
		r.hide = func(registry.ProcessRecord) bool { return true }
		startFanOut(t, r, inBatches(10), 30, slowPart, work.WithConcurrency(1))
		awaitFanOut(t, r, 30)
	})
}

// An attempt sees the failures, but the parent waits for the other children and does not record them.
func TestFanOut_DoesNotCacheAFailure(t *testing.T) {
	const failures = 10 // fewer would be read singly anyway
	for _, continued := range []bool{false, true} {
		t.Run(fmt.Sprint("continued=", continued), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var failing atomic.Value
				var fixed atomic.Bool
				parent := func(ctx context.Context, run *work.Run, n int) ([]int, error) {
					var parts []*work.Future[int]
					var ids []string
					for i := range n {
						parts = append(parts, work.Spawn[int](ctx, run, fmt.Sprint(i), "part", i))
						ids = append(ids, parts[i].JobID())
					}
					failing.Store(ids[:failures])
					all := work.Settle(ctx, parts...)
					if _, err := work.Select(ctx, all, work.Timer(ctx, run, "look", 5*time.Second)); err != nil {
						return nil, err
					}
					return all.Await(ctx)
				}
				r := countReads(memory.New())
				startFanOut(t, r, parent, 30, func(i int) error {
					if i < failures && !fixed.Load() {
						return work.Fail("down", errors.New("503"))
					}
					return slowPart(i)
				})
				if !continued {
					_, err := work.Await[[]int](t.Context(), r.Registry, "parent")
					if failure, _ := errors.AsType[*work.Failure](err); failure == nil || failure.Code != "down" {
						t.Fatalf("the parent returned %v", err)
					}
					if job, _ := work.Status(t.Context(), r.Registry, "parent"); job.Runs.Attempts > 3 {
						t.Errorf("the parent needed %d attempts to see the failures again", job.Runs.Attempts)
					}
					return
				}
				time.Sleep(10 * time.Second)
				fixed.Store(true)
				for _, id := range failing.Load().([]string) {
					_, err := r.Registry.(registry.Lives).ContinueProcess(t.Context(), id, registry.Continuation{Force: true})
					check(t, err)
				}
				awaitFanOut(t, r, 30)
			})
		})
	}
}
