package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	submitters = 64
	bulkSize   = 1000
	// maxSubmits keeps the measurement of submission short, since all its jobs have to be run too.
	maxSubmits = 10_000
)

var (
	singleRow = fmt.Sprintf("%d callers, one job per call", submitters)
	bulkRow   = fmt.Sprintf("1 caller, %d jobs per call", bulkSize)
)

func (c *jobComparison) measureSubmission(ctx context.Context, s jobSystem) error {
	jobs := min(c.busiest.jobs[s], maxSubmits)
	measure := func(row string, submit func() error) error {
		begin := time.Now()
		if err := submit(); err != nil {
			return err
		}
		c.submits.add(row, s.Label(), float64(jobs)/time.Since(begin).Seconds())
		_, err := runJobs(ctx, s, c.busiest.handlers, 0, jobs, nil)
		return err
	}
	err := measure(singleRow, func() error { return submitEach(ctx, s, jobs, 0) })
	if _, ok := s.(bulkSubmitter); ok && err == nil {
		err = measure(bulkRow, func() error { return fill(ctx, s, jobs) })
	}
	return err
}

// fill submits jobs in bulk if the system can do that, and otherwise one at a time.
func fill(ctx context.Context, s jobSystem, jobs int) error {
	bulk, ok := s.(bulkSubmitter)
	if !ok {
		return submitEach(ctx, s, jobs, 0)
	}
	for first := 0; first < jobs; first += bulkSize {
		if err := bulk.SubmitAll(ctx, first, min(bulkSize, jobs-first)); err != nil {
			return err
		}
	}
	return nil
}

// submitEach submits jobs one at a time: evenly over a duration, or as fast as possible.
func submitEach(ctx context.Context, s jobSystem, jobs int, over time.Duration) error {
	var next atomic.Int64
	var callers errgroup.Group
	begin := time.Now()
	for range submitters {
		callers.Go(func() (err error) {
			for n := int(next.Add(1)) - 1; n < jobs && err == nil; n = int(next.Add(1)) - 1 {
				time.Sleep(time.Until(begin.Add(over * time.Duration(n) / time.Duration(jobs))))
				_, err = s.Submit(ctx, n)
			}
			return err
		})
	}
	return callers.Wait()
}
