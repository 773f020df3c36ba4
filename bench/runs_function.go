package main

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"
)

type runInput struct{ Number, Steps int }

// result depends on the input and on every step, so a wrong or missing step changes it.
func (in runInput) result() int { return in.Number + in.Steps*(in.Steps+1)/2 }

// function is the durable function that every system runs, with a ledger of its executions.
type function struct {
	mu sync.Mutex
	// steps counts the executions of each step since the last check.
	steps map[stepID]int
	// checked is the number of runs in all earlier checks.
	checked int
}

type stepID struct{ run, step int }

func (f *function) ledger() *function { return f }

// run is the body of the function. do runs a step durably, and returns its result.
func (f *function) run(in runInput, do func(name string, step func() int) (int, error)) (sum int, err error) {
	sum = in.Number
	for step := 1; step <= in.Steps && err == nil; step++ {
		sum, err = do("step-"+strconv.Itoa(step), func() int {
			f.mu.Lock()
			defer f.mu.Unlock()
			if f.steps == nil {
				f.steps = make(map[stepID]int)
			}
			f.steps[stepID{in.Number, step}]++
			return sum + step
		})
	}
	return sum, err
}

// check verifies that the runs since the last check, which are numbered from 1, are stored as
// completed, and that each of their steps ran once.
func (f *function) check(ctx context.Context, s runSystem, runs, steps int) error {
	f.checked += runs
	// A system may respond once a result is in its log, before queries see it.
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	var completed int
	err := poll(ctx, func() (_ bool, err error) {
		completed, err = s.Completed(ctx)
		return completed >= f.checked, err
	})
	if err != nil {
		return fmt.Errorf("check that %d runs are stored: %w", f.checked, err)
	}
	if completed != f.checked {
		return fmt.Errorf("%d runs were started, and %d are stored as completed", f.checked, completed)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for run := 1; run <= runs; run++ {
		for step := 1; step <= steps; step++ {
			if count := f.steps[stepID{run, step}]; count != 1 {
				return fmt.Errorf("step %d of run %d ran %d times", step, run, count)
			}
		}
	}
	if len(f.steps) != runs*steps {
		return fmt.Errorf("%d steps ran, not %d", len(f.steps), runs*steps)
	}
	clear(f.steps)
	return nil
}
