package workload

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// The trees of a forest have two rounds of children, and each round takes 4% of the quota.
const (
	forestRoot   = "forest root"
	forestLeaf   = "forest leaf"
	forestTrees  = 24
	forestRounds = 2
	forestWidth  = 3
	roundPercent = 4
	// forestFull is the size, in percent of the quota, at which finished trees begin to be deleted.
	forestFull = 130
	// forestStall is how long no job may finish. It exceeds the delay of a job that has yielded.
	forestStall = 30 * time.Second
)

// forest is a backlog of trees, with one worker for the parents and their children.
type forest struct {
	*Workers
	// finished counts the handlers that have succeeded.
	finished atomic.Int64
}

// FillWithTrees fills the state with trees, and records whether it drains. It runs after the other
// workers have finished, because their checks depend on the size of the state.
func (ws *Workers) FillWithTrees(ctx context.Context) error {
	for i := range forestTrees {
		var err error
		untilAnswered(ctx, func() error {
			_, err = work.Submit(ctx, ws.outside, forestRoot, nil, work.ID(fmt.Sprint("forest-", i)))
			return err
		})
		if err != nil {
			return fmt.Errorf("fill the state with trees: %w", err)
		}
	}
	f := &forest{Workers: ws}
	w := work.NewWorker(ws.outside, work.WithConcurrency(4), work.WithDrainTimeout(0), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, forestRoot, f.grow)
	work.Handle(w, forestLeaf, func(context.Context, *work.Run, string) (int64, error) { return f.finished.Add(1), nil })
	ctx, stop := context.WithCancel(ctx)
	stopped := make(chan error)
	go func() { stopped <- w.Run(ctx) }()
	ws.recorder.Note("the trees begin to grow")
	ws.recorder.Forest(f.drain(ctx))
	ws.recorder.Note("the trees have ended")
	stop()
	return <-stopped
}

func (f *forest) grow(ctx context.Context, run *work.Run, _ any) (int64, error) {
	input := strings.Repeat("x", int(min(f.Quota*roundPercent/100/forestWidth, registry.MaxJSONBytes/2)))
	for round := range forestRounds {
		var leaves []*work.Future[int64]
		for i := range forestWidth {
			leaves = append(leaves, work.Spawn[int64](ctx, run, fmt.Sprint(round, "-", i), forestLeaf, input))
		}
		if _, err := work.All(ctx, leaves...); err != nil {
			return 0, err
		}
	}
	return f.finished.Add(1), nil
}

// drain deletes the completed trees once the state is full, until all have completed or none makes progress.
func (f *forest) drain(ctx context.Context) history.Forest {
	seen := history.Forest{Trees: forestTrees}
	finished, progressedAt := int64(0), time.Now()
	for seen.Completed < seen.Trees && time.Since(progressedAt) < forestStall && retry.Sleep(ctx, 100*time.Millisecond) {
		if now := f.finished.Load(); now != finished {
			finished, progressedAt = now, time.Now()
		}
		// The next round repeats a call that fails.
		status, _ := f.outside.ClusterStatus(ctx)
		for _, member := range status.Members {
			seen.PeakPercent = max(seen.PeakPercent, member.StateBytes*100/f.Quota)
		}
		if seen.PeakPercent >= forestFull {
			_, _ = f.outside.PruneProcesses(ctx, math.MaxInt64, registry.ProcessListFilter{Kind: forestRoot, Status: registry.StatusCompleted})
		}
		if left, err := f.incomplete(ctx); err == nil {
			seen.Completed = seen.Trees - left
		}
	}
	return seen
}

// incomplete counts the trees that are unfinished or have failed.
func (f *forest) incomplete(ctx context.Context) (count int, _ error) {
	for root, err := range registry.Each(ctx, func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessRecord], error) {
		return f.outside.ListProcesses(ctx, registry.ProcessListFilter{Kind: forestRoot, Status: registry.StatusAny}, page)
	}) {
		if err != nil {
			return 0, err
		}
		if root.Status.State != registry.StateCompleted {
			count++
		}
	}
	return count, nil
}
