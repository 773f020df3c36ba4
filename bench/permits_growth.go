package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// growthSlots is the concurrency limit for which steps wait.
const growthSlots = 100

// measureGrowth reports the time per step at several sizes, which should be the same for all.
func measureGrowth(ctx context.Context, o *comparisonOptions, waiters, parallel []int, out io.Writer) (err error) {
	sizes := slices.Concat(waiters, parallel)
	if slices.Min(sizes) < 1 || len(parallel) > 0 && slices.Max(parallel) > registry.MaxPermits {
		return fmt.Errorf("--waiters and --parallel must be positive, and --parallel at most %d", registry.MaxPermits)
	}
	o.only = []string{limitedSteps}
	c := comparison[runSystem]{comparisonOptions: o}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, map[string]startFunc[runSystem]{limitedSteps: startSteps(limitedSteps)}); err != nil {
		return err
	}
	h := c.systems[0].(*holdfastRuns)
	type load struct {
		row     string
		sizes   []int
		measure func(ctx context.Context, steps int) (time.Duration, error)
	}
	loads := []load{
		{"%d suspended waiters, 100 slots", waiters, h.drainWaiters},
		{"one job, %d plain steps at once", parallel, func(ctx context.Context, steps int) (time.Duration, error) { return h.runAtOnce(ctx, steps, 0) }},
		{"one job, %d limited steps at once", parallel, func(ctx context.Context, steps int) (time.Duration, error) { return h.runAtOnce(ctx, steps, steps) }},
		{"one job, %d limited steps, 100 slots", parallel, func(ctx context.Context, steps int) (time.Duration, error) {
			return h.runAtOnce(ctx, steps, growthSlots)
		}},
	}
	perStep := newTable("Time per step, µs")
	perStep.ours = limitedSteps
	for round := range o.rounds {
		for _, l := range loads {
			for _, size := range l.sizes {
				row := fmt.Sprintf(l.row, size)
				err := c.inTurn(ctx, round+1, row, func(ctx context.Context, _ runSystem) error {
					took, err := l.measure(ctx, size)
					perStep.add(row, limitedSteps, float64(took.Microseconds())/float64(size))
					return err
				})
				if err != nil {
					return err
				}
			}
		}
	}
	return c.print(out, perStep)
}

// drainWaiters lets jobs queue for a key without slots, and times them from when it gets some.
func (h *holdfastRuns) drainWaiters(ctx context.Context, jobs int) (_ time.Duration, err error) {
	if err := h.limitSteps(ctx, 0, 1e12, time.Minute); err != nil {
		return 0, err
	}
	var ran atomic.Int64
	w := work.NewWorker(h.client, work.WithConcurrency(1000), work.WithLogger(errorsOnly))
	work.Handle(w, "waiter", func(ctx context.Context, run *work.Run, _ any) (int64, error) {
		return work.Do(ctx, run, "call", func(context.Context) (int64, error) { return ran.Add(1), nil }, h.stepOptions...)
	})
	stop := startWorker(ctx, w)
	defer func() { err = errors.Join(err, stop()) }()
	if err := h.submitMany(ctx, jobs, func() work.Submission { return work.Submission{Kind: "waiter"} }); err != nil {
		return 0, err
	}
	if err := h.awaitSteps(ctx, "waiter", jobs); err != nil {
		return 0, err
	}
	began := time.Now()
	if err := h.limitSteps(ctx, growthSlots, 1e12, time.Minute); err != nil {
		return 0, err
	}
	err = poll(ctx, func() (bool, error) { return ran.Load() >= int64(jobs), nil })
	return time.Since(began), err
}

// awaitSteps waits until so many steps wait for stepKey, and their jobs are suspended.
func (h *holdfastRuns) awaitSteps(ctx context.Context, kind string, waiting int) error {
	return poll(ctx, func() (bool, error) {
		steps, err := h.client.ListLimitKeys(ctx, stepKey, registry.PageRequest{})
		if err != nil || len(steps.Items) == 0 || steps.Items[0].Steps == nil || steps.Items[0].Steps.Waiting < uint64(waiting) {
			return false, err
		}
		jobs, err := h.client.ListLimitKeys(ctx, registry.KindKeyPrefix+kind, registry.PageRequest{})
		return len(jobs.Items) == 0 || jobs.Items[0].Running == 0, err
	})
}

// submitMany submits jobs in the largest batches.
func (h *holdfastJobs) submitMany(ctx context.Context, jobs int, next func() work.Submission) error {
	submissions := make([]work.Submission, jobs)
	for i := range submissions {
		submissions[i] = next()
	}
	for batch := range slices.Chunk(submissions, 1000) {
		if _, err := work.SubmitAll(ctx, h.client, batch); err != nil {
			return err
		}
	}
	return nil
}

// runAtOnce times a job that starts all its steps together. They are plain if slots is 0.
func (h *holdfastRuns) runAtOnce(ctx context.Context, steps, slots int) (_ time.Duration, err error) {
	if err := h.limitSteps(ctx, uint64(slots), 1e12, time.Minute); err != nil {
		return 0, err
	}
	options := h.stepOptions
	if slots == 0 {
		options = nil
	}
	var ran atomic.Int64
	w := work.NewWorker(h.client, work.WithLogger(errorsOnly))
	work.Handle(w, "wide", func(ctx context.Context, run *work.Run, _ any) (any, error) {
		branches := make([]*work.Future[int64], steps)
		for i := range branches {
			branches[i] = work.Go(ctx, run, func(ctx context.Context) (int64, error) {
				return work.Do(ctx, run, strconv.Itoa(i), func(context.Context) (int64, error) { return ran.Add(1), nil }, options...)
			})
		}
		_, err := work.All(ctx, branches...)
		return nil, err
	})
	stop := startWorker(ctx, w)
	defer func() { err = errors.Join(err, stop()) }()
	began := time.Now()
	job, err := work.Submit(ctx, h.client, "wide", nil, h.jobOptions...)
	if err != nil {
		return 0, err
	}
	if _, err := work.Await[any](ctx, h.client, job.ID); err != nil {
		return 0, err
	}
	if ran.Load() != int64(steps) {
		return 0, fmt.Errorf("%d steps ran, not %d", ran.Load(), steps)
	}
	return time.Since(began), nil
}
