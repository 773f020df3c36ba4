//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// Every child reserves 3 credits and uses 1, so most wait for the reservations of others. Its second
// step has an exact estimate of 1, so the tree can spend the budget to the last unit.
func TestBudget_TreeStopsAtItsBudget(t *testing.T) {
	t.Parallel()
	const children, budget = 1000, 1237
	_, c := startForPermits(t, 3)
	var mu sync.Mutex
	// uses counts the runs of each step of each child.
	uses := make(map[[2]string]int)
	spend := func(ctx context.Context, run *work.Run, name string, estimate uint64) (spent int, err error) {
		spent, err = work.Do(ctx, run, name, func(ctx context.Context) (int, error) {
			mu.Lock()
			defer mu.Unlock()
			uses[[2]string{run.ID(), name}]++
			return 1, work.ReportUsage(ctx, work.Units{"credits": 1})
		}, work.StepEstimate(work.Units{"credits": estimate}))
		if failed, ok := errors.AsType[*work.StepError](err); ok && failed.Code == registry.FailureBudgetExhausted {
			return 0, nil
		}
		return spent, err
	}
	runWorker(t, c, func(w *work.Worker) {
		work.Handle(w, "page", func(ctx context.Context, run *work.Run, _ any) (int, error) {
			drafted, err := spend(ctx, run, "draft", 3)
			if err != nil {
				return 0, err
			}
			reviewed, err := spend(ctx, run, "review", 1)
			return drafted + reviewed, err
		})
		work.Handle(w, "report", func(ctx context.Context, run *work.Run, _ any) (sum int, err error) {
			pages := make([]*work.Future[int], children)
			for i := range pages {
				pages[i] = work.Spawn[int](ctx, run, fmt.Sprint(i), "page", nil)
			}
			spent, err := work.All(ctx, pages...)
			for _, credits := range spent {
				sum += credits
			}
			return sum, err
		})
	}, work.WithConcurrency(children/2), work.WithLogger(slog.New(slog.DiscardHandler)))

	report, err := work.Submit(t.Context(), c, "report", nil, work.Budget(work.Units{"credits": budget}))
	noError(t, err)
	if spent := awaitResult[int](t, c, report.ID); spent != budget {
		t.Errorf("the children report %d credits, want %d", spent, budget)
	}
	mu.Lock()
	defer mu.Unlock()
	used := 0
	for _, runs := range uses {
		used += runs
	}
	if used != budget {
		t.Errorf("the steps used %d credits, want %d", used, budget)
	}
	record, err := c.GetProcess(t.Context(), report.ID)
	noError(t, err)
	if len(record.Budgets) != 1 || record.Runs.Usage == nil {
		t.Fatalf("the root has the budgets %+v and the usage %+v", record.Budgets, record.Runs.Usage)
	}
	status, tree := record.Budgets[0], record.Runs.Usage.Tree
	if status.Spent[0].Value != budget || status.Reserved[0].Value != 0 || tree[0].Value != budget {
		t.Errorf("the budget is %+v, and the tree has used %+v; want %d spent", status, tree, budget)
	}
}
