//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/node"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// Before storage format 3, Spawn starts nothing and says what it needs, and the other waits work.
func TestChildrenOnAnOlderCluster(t *testing.T) {
	c, err := client.Dial(nodetest.Start(t, 1, func(config *node.Config) { config.HoldFormat = 2 }).Addrs())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	checkChildrenWithoutTrees(t, c)
}

func TestReleasedProgram_ChildrenOnAnOlderNode(t *testing.T) {
	for _, r := range release.Before(3) {
		t.Run(r.Name(), func(t *testing.T) {
			_, released := buildRelease(t, r)
			paralleltest.Await(t)
			c, _ := startSingleNode(t, released)
			checkChildrenWithoutTrees(t, c)
		})
	}
}

func checkChildrenWithoutTrees(t *testing.T, c *client.Client) {
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	var running sync.WaitGroup
	defer running.Wait()
	defer cancel()
	// With one slot, the children run only while their parent is suspended.
	w := work.NewWorker(c, work.WithConcurrency(1), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "child", func(_ context.Context, _ *work.Run, i int) (int, error) { return i, nil })
	work.Handle(w, "spawner", func(ctx context.Context, run *work.Run, _ any) (int, error) {
		return work.Spawn[int](ctx, run, "child", "child", 1).Await(ctx)
	})
	work.Handle(w, "submitter", func(ctx context.Context, run *work.Run, ids []string) ([]int, error) {
		for i, id := range ids {
			if _, err := work.Submit(ctx, c, "child", i, work.ID(id), work.CausedBy(run.ID())); err != nil {
				return nil, err
			}
		}
		if _, err := work.Select(ctx, work.OnSignal[any](ctx, run, "never"), work.Timer(ctx, run, "deadline", 0)); err != nil {
			return nil, err
		}
		return work.AwaitChildren[int](ctx, run, ids...)
	})
	running.Go(func() { _ = w.Run(ctx) })
	run := func(kind string, input any) (any, error) {
		if _, err := work.Submit(ctx, c, kind, input, work.ID(kind), work.Attempts(1)); err != nil {
			return nil, err
		}
		return work.Await[any](ctx, c, kind)
	}

	if results, err := run("submitter", []string{"a", "b", "c"}); err != nil || fmt.Sprint(results) != "[0 1 2]" {
		t.Errorf("AwaitChildren returned %v, %v", results, err)
	}
	_, err := run("spawner", nil)
	if failure, ok := errors.AsType[*work.Failure](err); !ok || !strings.Contains(failure.Message, "needs a cluster with storage format 3, or a later one") {
		t.Errorf("Spawn returned %v", err)
	}
	if all, err := c.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{}); err != nil || len(all.Items) != 5 {
		t.Errorf("there are %d jobs, want 5: %v", len(all.Items), err)
	}
}
