package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// backlog is a workload: jobs are submitted first, and then one worker runs them.
type backlog struct {
	handlers    int
	handlerTime time.Duration
	table       *table
	// jobs is the size for each system. Their speeds differ a hundredfold, so no one size fits all.
	jobs map[jobSystem]int
}

func newBacklog(handlers int, handlerTime time.Duration, t *table) *backlog {
	return &backlog{handlers, handlerTime, t, make(map[jobSystem]int)}
}

func (b *backlog) row() string { return fmt.Sprintf("%d handlers", b.handlers) }

func (b *backlog) String() string { return fmt.Sprintf("%s that take %v", b.row(), b.handlerTime) }

// calibrate drains growing backlogs, until one lasts long enough to predict the size that takes
// o.drain. It also warms the system up.
func (b *backlog) calibrate(ctx context.Context, s jobSystem, o *jobOptions) error {
	for b.jobs[s] = 2 * b.handlers; ; {
		jobs := b.jobs[s]
		d, err := b.drain(ctx, s)
		if err != nil {
			return err
		}
		// A short trial may have been a single burst, so the growth is limited.
		b.resize(s, min(d.perSecond*o.drain.Seconds(), float64(10*jobs)), o.jobs)
		if b.jobs[s] <= 3*jobs {
			return nil
		}
	}
}

// resize sets the number of jobs that are timed. It is a multiple of the number of handlers, because
// some workers start jobs in waves of that size, and a partial wave takes as long as a full one.
func (b *backlog) resize(s jobSystem, timed float64, limit int) {
	b.jobs[s] = b.handlers * max(2, min(int(timed)/b.handlers+1, limit/b.handlers))
}

func (b *backlog) drain(ctx context.Context, s jobSystem) (drained, error) {
	if err := fill(ctx, s, b.jobs[s]); err != nil {
		return drained{}, err
	}
	return runJobs(ctx, s, b.handlers, b.handlerTime, b.jobs[s], nil)
}

func (c *jobComparison) measureBacklog(ctx context.Context, s jobSystem, b *backlog) error {
	d, err := b.drain(ctx, s)
	if err != nil {
		return err
	}
	progress("  %s: %d jobs at %s jobs/s", s.Label(), b.jobs[s], short(d.perSecond))
	b.table.add(b.row(), s.Label(), d.perSecond)
	if b.handlerTime == 0 {
		c.lag.add(b.row(), s.Label(), d.lagMs)
	}
	b.resize(s, spreadOf(b.table.figures[cell{b.row(), s.Label()}]).Median*c.o.drain.Seconds(), c.o.jobs)
	return nil
}

// drained describes how a worker ran a backlog.
type drained struct {
	// perSecond is the rate at which handlers returned, after the first wave of them. It depends
	// neither on how long the worker takes to start nor on polling.
	perSecond float64
	// lagMs is how long the last results then took to be stored. It shows whether a system owes its
	// rate to writes that it postponed.
	lagMs float64
	// storedAt is when they were.
	storedAt time.Time
}

// runJobs runs a worker until all jobs are stored as finished, and checks that each ran once.
// meanwhile, if set, may submit probes, which have the number jobs, and returns how many.
func runJobs(ctx context.Context, s jobSystem, handlers int, handlerTime time.Duration, jobs int, meanwhile func() (probes int, err error)) (drained, error) {
	runs, begin := make([]atomic.Int32, jobs+1), time.Now()
	var all, first, last atomic.Int64 // first and last are durations since begin
	stop, err := s.Work(ctx, handlers, func(number int) {
		time.Sleep(handlerTime)
		runs[number].Add(1)
		switch int(all.Add(1)) {
		case jobs:
			last.Store(int64(time.Since(begin)))
		case handlers:
			first.Store(int64(time.Since(begin)))
		}
	})
	if err != nil {
		return drained{}, err
	}
	probes := 0
	if meanwhile != nil {
		probes, err = meanwhile()
	}
	if err == nil {
		err = poll(ctx, func() (bool, error) {
			if all.Load() < int64(jobs+probes) {
				return false, nil // a query would compete with the worker
			}
			open, err := s.Open(ctx)
			return open == 0, err
		})
	}
	stored := time.Since(begin)
	if err := errors.Join(err, stop()); err != nil {
		return drained{}, err
	}
	for number := range jobs {
		if count := runs[number].Load(); count != 1 {
			return drained{}, fmt.Errorf("job %d ran %d times", number, count)
		}
	}
	completed, err := s.Clear(ctx)
	if err == nil && (completed != jobs+probes || all.Load() != int64(completed)) {
		err = fmt.Errorf("%d jobs ran %d times, and %d are stored as completed", jobs+probes, all.Load(), completed)
	}
	return drained{
		perSecond: float64(jobs-handlers) / time.Duration(max(1, last.Load()-first.Load())).Seconds(),
		lagMs:     (stored - time.Duration(last.Load())).Seconds() * 1000,
		storedAt:  begin.Add(stored),
	}, err
}
