package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
)

func (c *jobComparison) measureLatencies(ctx context.Context, s jobSystem) error {
	// Submitting and running jobs compete for the same processors, so their costs add up.
	greatest := 1 / (1/c.submits.latest(singleRow, s.Label()) + 1/c.empty.latest(c.busiest.row(), s.Label()))
	c.limits.add("submitted and run, computed from the above", s.Label(), greatest)
	for _, percent := range []float64{0, 10, 50, 90} {
		if err := c.latency(ctx, s, s, greatest*percent/100, fmt.Sprintf("%.0f %% load", percent)); err != nil {
			return err
		}
	}
	if h, ok := s.(*holdfastJobs); ok && h.nodes != nil {
		return h.throughEachNode(func(id string, one jobSystem) error { return c.latency(ctx, s, one, 0, "through "+id) })
	}
	return nil
}

// latency submits one probe at a time and waits for its result, under a steady background load.
func (c *jobComparison) latency(ctx context.Context, s, prober jobSystem, perSecond float64, name string) error {
	var ms, submitMs []float64
	jobs := int(perSecond * c.o.time.Seconds())
	_, err := runJobs(ctx, s, c.busiest.handlers, 0, jobs, func() (int, error) {
		var both errgroup.Group
		both.Go(func() error { return submitEach(ctx, s, jobs, c.o.time) })
		both.Go(func() error {
			for end := time.Now().Add(c.o.time); len(ms) == 0 || time.Now().Before(end); time.Sleep(pollInterval) {
				begin := time.Now()
				await, err := prober.Submit(ctx, jobs)
				submitMs = append(submitMs, millisSince(begin))
				if err == nil {
					err = await()
				}
				if err != nil {
					return err
				}
				ms = append(ms, millisSince(begin))
			}
			return nil
		})
		err := both.Wait()
		return len(ms), err
	})
	if err != nil {
		return err
	}
	slices.Sort(ms)
	c.latencies.add("submit, "+name+", median", s.Label(), spreadOf(submitMs).Median)
	c.latencies.add("submit to result, "+name+", median", s.Label(), spreadOf(ms).Median)
	c.latencies.add("submit to result, "+name+", p99", s.Label(), ms[len(ms)*99/100])
	return nil
}
