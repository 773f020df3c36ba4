package simulate

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/jepsen/simtest"
)

// Campaign runs consecutive seeds, from that of its options on. Each gets a directory in that of the options.
type Campaign struct {
	Simulator
	simtest.Options
	Runs, Parallel int
	// CPULimit, unless 0, is the CPU time after which no run starts. None starts either once the mutant is caught.
	CPULimit time.Duration
	// Keep retains the output of the runs that pass, and FailFast starts no run after a failure.
	Keep, FailFast bool
	Out            io.Writer

	mu      sync.Mutex
	started int
	Totals
}

// Totals add up the runs of a campaign.
type Totals struct {
	Passed int
	// Failed has the seeds with a violation, and Inconclusive those without a verdict.
	Failed, Inconclusive []uint64
	Simulated, CPU       time.Duration
	// CaughtAfter is the CPU time of the finished runs when one first showed the mutant's symptom, or 0.
	CaughtAfter time.Duration
	Counts      map[string]int
}

// Execute builds the simulation and performs the runs. Prepare must have succeeded.
func (c *Campaign) Execute(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "holdfast-simulator-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	fmt.Fprintln(c.Out, c.Platform)
	fmt.Fprintln(c.Out, "building the simulation, which takes several minutes the first time")
	c.Counts = make(map[string]int)
	var reporter, runners sync.WaitGroup
	defer reporter.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	reporter.Go(func() { c.reportProgress(ctx) })
	if err := c.Build(ctx, dir); err != nil {
		return err
	}
	for range min(c.Parallel, c.Runs) {
		runners.Go(func() {
			for seed, ok := c.nextSeed(); ok && ctx.Err() == nil; seed, ok = c.nextSeed() {
				c.runSeed(ctx, seed)
			}
		})
	}
	runners.Wait()
	return nil
}

func (c *Campaign) reportProgress(ctx context.Context) {
	for began := time.Now(); retry.Sleep(ctx, 30*time.Second); {
		c.mu.Lock()
		state := "still building"
		switch {
		case c.started > 0 && c.CPULimit > 0:
			state = fmt.Sprintf("%v of %v of CPU time, %d failed", c.CPU.Round(time.Second), c.CPULimit, len(c.Failed))
		case c.started > 0:
			state = fmt.Sprintf("%v of %v simulated, %d failed", c.Simulated.Round(time.Second), time.Duration(c.Runs)*c.Duration, len(c.Failed))
		}
		fmt.Fprintf(c.Out, "  after %v: %s\n", time.Since(began).Round(time.Second), state)
		c.mu.Unlock()
	}
}

func (c *Campaign) nextSeed() (seed uint64, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.started == c.Runs || c.FailFast && len(c.Failed) > 0 {
		return 0, false
	}
	if c.CPULimit > 0 && (c.CPU >= c.CPULimit || c.CaughtAfter > 0) {
		return 0, false
	}
	c.started++
	return c.Seed + uint64(c.started-1), true
}

func (c *Campaign) runSeed(ctx context.Context, seed uint64) {
	options := c.Options
	options.Seed = seed
	options.Dir = filepath.Join(c.Dir, fmt.Sprint("seed-", seed))
	var counted time.Duration
	progress := func(at time.Duration) {
		c.mu.Lock()
		defer c.mu.Unlock()
		at = min(at, c.Duration) // the last jobs take longer
		c.Simulated += at - counted
		counted = at
	}
	outcome, err := c.Run(ctx, options, progress)
	if err != nil && ctx.Err() != nil {
		_ = os.RemoveAll(options.Dir) // an interrupted run has no verdict to explain
		return
	}
	progress(max(counted, outcome.End))
	lines := c.describe(outcome, err)

	c.mu.Lock()
	defer c.mu.Unlock()
	fmt.Fprintln(c.Out, strings.Join(lines, "\n  "))
	for name, n := range outcome.Counts {
		c.Counts[name] += n
	}
	c.CPU += outcome.CPU
	if c.CaughtAfter == 0 && err == nil && outcome.Shows(c.Mutant) {
		c.CaughtAfter = c.CPU
	}
	switch {
	case err != nil:
		c.Inconclusive = append(c.Inconclusive, seed)
	case len(outcome.Violations) > 0:
		c.Failed = append(c.Failed, seed)
	default:
		c.Passed++
	}
}

// describe returns the lines of a run's verdict, and writes its report or deletes its output.
func (c *Campaign) describe(o Outcome, err error) []string {
	repeat := "repeat: " + c.command(o.Seed)
	if err != nil {
		return []string{fmt.Sprintf("seed %d: inconclusive: %v", o.Seed, err), repeat}
	}
	verdict := fmt.Sprintf("seed %d: passed with %d faults", o.Seed, o.Counts["fault"])
	if len(o.Violations) > 0 {
		verdict = fmt.Sprintf("seed %d: FAILED after %v", o.Seed, o.End.Round(time.Second))
	}
	if o.Hash != "" {
		verdict += ", hash " + o.Hash
	}
	lines := []string{verdict}
	if c.Runs == 1 { // several runs are summed up by their situations
		for _, v := range o.Verdicts.Active() {
			lines = append(lines, fmt.Sprintf("%-20s %s", v.Checker, v.Checked))
		}
	}
	if len(o.Violations) > 0 {
		lines = append(lines, o.Violations[0].Detail, repeat)
		if o.Shows(c.Mutant) {
			lines = append(lines, "this is the symptom of "+c.Mutant)
		} else if c.Mutant != "" {
			lines = append(lines, "this is NOT the symptom of "+c.Mutant)
		}
	} else if !c.Keep {
		if err := os.RemoveAll(o.Dir); err != nil {
			lines = append(lines, err.Error())
		}
		return lines
	}
	path, err := o.WriteReport(verdict, c.Platform, repeat)
	if err != nil {
		return append(lines, fmt.Sprint("no report: ", err))
	}
	return append(lines, "report: "+path)
}

// command returns the command that repeats one run.
func (c *Campaign) command(seed uint64) string {
	command := fmt.Sprintf("go run ./jepsen simulate --seed %d --time %v", seed, c.Duration)
	if c.Consensus {
		command += " --consensus"
	}
	if len(c.Faults) > 0 {
		command += " --nemesis " + strings.Join(c.Faults, ",")
	}
	if c.NoScripts {
		command += " --no-scripts"
	}
	if c.Mutant != "" {
		command += " --mutant " + c.Mutant
	}
	if c.Unrepeatable {
		command += " --unrepeatable  # the outcome may differ"
	}
	return command
}
