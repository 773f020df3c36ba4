package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/jepsen/internal/simulate"
	"github.com/holdfast-registry/holdfast/jepsen/simtest"
)

const (
	// maxSimulatedTime bounds one run, whose history is in memory.
	maxSimulatedTime = 12 * time.Hour
	maxRuns          = 100_000
	maxParallel      = 1024
)

type simulateFlags struct {
	simulate.Campaign
	required []string
}

func simulateCommand() *cobra.Command {
	var f simulateFlags
	cmd := &cobra.Command{
		Use:   "simulate",
		Short: "Run a deterministic simulation of a cluster, which repeats from its seed",
		Long: `Runs three whole nodes, workers and clients in one process, in simulated time and
under faults. The seed decides everything: the settings, the faults, the jobs and the
order of goroutines. With the same commit, Go version and CPU, it gives the same hash.

A run that fails prints the command that repeats it, and leaves report.html and
trace.log. See docs/design/simulated-time.md.

Exit codes:
  0  every run passed
  1  a guarantee was violated
  2  inconclusive: the toolchain is not supported, a run could not be completed, or
     no run reached a situation named in --require

` + simulationChoices(),
		Example: "  go run ./jepsen simulate --seed 7 --time 1h\n" +
			"  go run ./jepsen simulate --runs 20 --require torn-append,job-expired\n" +
			"  go run ./jepsen simulate --time 10m --nemesis crash,clock-jump --dir /tmp/simulation\n" +
			"  go run ./jepsen simulate --mutant raft-695 --nemesis late-votes   # see a failure",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.Uint64Var(&f.Seed, "seed", 0, "seed `number` of the first run (default random, and printed)")
	flags.DurationVar(&f.Duration, "time", time.Hour, "simulated duration of each run")
	flags.IntVar(&f.Runs, "runs", 1, "`number` of runs, with consecutive seeds")
	flags.IntVar(&f.Parallel, "parallel", 0, "`number` of runs at once (default one for each core)")
	flags.BoolVar(&f.FailFast, "fail-fast", false, "start no further run after one has failed")
	flags.StringSliceVar(&f.Faults, "nemesis", nil, "inject only the faults of these comma-separated `names`, with fixed settings")
	flags.BoolVar(&f.NoScripts, "no-scripts", false, "omit the faults that are scripted for Raft's known bugs")
	flags.StringVar(&f.Mutant, "mutant", "", "remove the workaround for the Raft bug of this `name`")
	flags.StringSliceVar(&f.required, "require", nil, "comma-separated `names` of situations that the runs must reach, or the command exits with 2")
	flags.BoolVar(&f.Unrepeatable, "unrepeatable", false, "run on Go's own runtime, with any toolchain and without a hash")
	flags.StringVar(&f.Dir, "dir", "", "empty or new `directory` for the output of all runs (default a temporary one, for failed runs only)")
	flags.BoolVar(&f.Events, "events", false, "write every hashed event to events.log, to find where two runs differ")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if !flags.Changed("seed") {
			f.Seed = rand.Uint64N(1e12)
		}
		if !flags.Changed("parallel") {
			f.Parallel = min(runtime.GOMAXPROCS(0), maxParallel)
		}
		f.Out = cmd.OutOrStdout()
		f.Keep = f.Dir != "" || f.Events
		f.DrawSettings = len(f.Faults) == 0
		if err := f.check(); err != nil {
			return err
		}
		return f.simulate(cmd.Context())
	}
	return cmd
}

func simulationChoices() string {
	var b strings.Builder
	list := func(heading string, names []string) {
		fmt.Fprintln(&b, heading)
		for line := range slices.Chunk(names, 5) {
			fmt.Fprintln(&b, " ", strings.Join(line, "  "))
		}
		fmt.Fprintln(&b)
	}
	general, scripts := simtest.FaultNames()
	list("General faults:", general)
	list("Faults that are scripted for Raft's known bugs:", scripts)
	list("Mutants:", simulate.MutantNames())
	fmt.Fprintln(&b, "Situations:")
	for _, s := range simtest.Situations(nil) {
		fmt.Fprintf(&b, "  %-19s %s\n", s.Name, s.Counted)
	}
	return b.String()
}

// check runs before the build, which takes long.
func (f *simulateFlags) check() error {
	switch {
	case f.Duration < time.Minute:
		return errors.New("--time must be at least 1m")
	case f.Duration > maxSimulatedTime:
		return fmt.Errorf("--time must be at most %v: use --runs to simulate more", maxSimulatedTime)
	case f.Runs < 1 || f.Runs > maxRuns:
		return fmt.Errorf("--runs must be from 1 to %d", maxRuns)
	case f.Parallel < 1 || f.Parallel > maxParallel:
		return fmt.Errorf("--parallel must be from 1 to %d", maxParallel)
	case f.Seed > math.MaxUint64-uint64(f.Runs-1):
		return errors.New("--seed is too large for that many runs")
	case f.NoScripts && len(f.Faults) > 0:
		return errors.New("give either --no-scripts or --nemesis")
	case f.Mutant != "":
		if err := checkChoices("mutant", simulate.MutantNames(), f.Mutant); err != nil {
			return err
		}
	}
	return errors.Join(
		checkChoices("fault", slices.Concat(simtest.FaultNames()), f.Faults...),
		checkChoices("situation", simtest.Situations(nil).Missed(), f.required...),
	)
}

func checkChoices(what string, known []string, chosen ...string) error {
	for _, name := range chosen {
		if !slices.Contains(known, name) {
			return fmt.Errorf("unknown %s %q: choose from %s", what, name, strings.Join(known, ","))
		}
	}
	return nil
}

func (f *simulateFlags) simulate(ctx context.Context) (err error) {
	if err := f.Prepare(ctx); err != nil {
		return err
	}
	isTemporary := f.Dir == ""
	if f.Dir, err = folder(f.Dir); err != nil {
		return err
	}
	if isTemporary {
		defer os.Remove(f.Dir) // only if no run has left its output
	}
	fmt.Fprintf(f.Out, "seeds %d to %d, %v each\n", f.Seed, f.Seed+uint64(f.Runs-1), f.Duration)
	if err := f.Execute(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	return f.conclude()
}

// conclude prints the situations, and the totals in the last line.
func (f *simulateFlags) conclude() error {
	counts := simtest.Situations(f.Counts)
	writeCovered(f.Out, counts)
	if missed := counts.Missed(); len(missed) > 0 && f.Passed > 0 {
		fmt.Fprintln(f.Out, "not covered:", strings.Join(missed, ", "))
	}
	fmt.Fprintf(f.Out, "%v simulated: %d passed, %d failed, %d inconclusive\n", f.Simulated.Round(time.Second), f.Passed, len(f.Failed), len(f.Inconclusive))
	lacking := slices.DeleteFunc(counts.Missed(), func(name string) bool { return !slices.Contains(f.required, name) })
	switch {
	case len(f.Failed) > 0:
		return fmt.Errorf("%w: see the seeds %v", errViolated, f.Failed)
	case len(f.Inconclusive) > 0:
		return fmt.Errorf("inconclusive: see the seeds %v", f.Inconclusive)
	case f.Passed < f.Runs:
		return errors.New("inconclusive: interrupted")
	case len(lacking) > 0:
		return fmt.Errorf("inconclusive: no run reached the required situations %s: add runs or time", strings.Join(lacking, ", "))
	}
	return nil
}
