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
	// consensusTime is short, so that a campaign tries many settings, and the state stays small.
	consensusTime = 2 * time.Minute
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

With --consensus, three or five nodes at a distance serve only writes, reads and locks,
under far more faults. That mode looks for bugs in elections, replication and recovery.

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
			"  go run ./jepsen simulate --consensus --cpu-time 10m\n" +
			"  go run ./jepsen simulate --time 10m --nemesis crash,clock-jump --dir /tmp/simulation\n" +
			"  go run ./jepsen simulate --mutant raft-695 --nemesis late-votes   # see a failure",
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.Uint64Var(&f.Seed, "seed", 0, "seed `number` of the first run (default random, and printed)")
	flags.DurationVar(&f.Duration, "time", time.Hour, "simulated duration of each run; with --consensus, 2m by default")
	flags.BoolVar(&f.Consensus, "consensus", false, "test consensus alone: no jobs, no scripts, and one fault after another")
	flags.DurationVar(&f.CPULimit, "cpu-time", 0, "start runs until they have used this much CPU time, or have caught the mutant")
	flags.IntVar(&f.Runs, "runs", 1, "`number` of runs, with consecutive seeds")
	flags.IntVar(&f.Parallel, "parallel", 0, "`number` of runs at once (default one for each core)")
	flags.BoolVar(&f.FailFast, "fail-fast", false, "start no further run after one has failed")
	flags.StringSliceVar(&f.Faults, "nemesis", nil, "inject only the faults of these comma-separated `names`, with fixed settings unless --consensus is set")
	flags.BoolVar(&f.NoScripts, "no-scripts", false, "omit the faults that are scripted for Raft's known bugs")
	flags.StringVar(&f.Mutant, "mutant", "", "build the nodes with the Raft bug of this `name`")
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
		if f.Consensus && !flags.Changed("time") {
			f.Duration = consensusTime
		}
		if f.CPULimit > 0 && !flags.Changed("runs") {
			f.Runs = maxRuns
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
	list("Faults of --consensus:", simtest.ConsensusFaultNames())
	list("Mutants:", simulate.MutantNames())
	fmt.Fprintln(&b, "Situations:")
	usual := simtest.Situations(nil)
	for _, s := range usual {
		fmt.Fprintf(&b, "  %-19s %s\n", s.Name, s.Counted)
	}
	for _, s := range (simtest.Options{Consensus: true}).Situations(nil) {
		if !slices.Contains(usual.Missed(), s.Name) {
			fmt.Fprintf(&b, "  %-19s %s (--consensus)\n", s.Name, s.Counted)
		}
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
	case f.CPULimit < 0:
		return errors.New("--cpu-time must not be negative")
	case f.Consensus && f.Unrepeatable:
		return errors.New("--consensus needs the runtime overlay: omit --unrepeatable")
	case f.NoScripts && len(f.Faults) > 0:
		return errors.New("give either --no-scripts or --nemesis")
	case f.Mutant != "":
		if err := checkChoices("mutant", simulate.MutantNames(), f.Mutant); err != nil {
			return err
		}
	}
	faults := slices.Concat(simtest.FaultNames())
	if f.Consensus {
		faults = simtest.ConsensusFaultNames()
	}
	return errors.Join(
		checkChoices("fault", faults, f.Faults...),
		checkChoices("situation", f.Situations(nil).Missed(), f.required...),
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
	if f.CPULimit > 0 {
		fmt.Fprintf(f.Out, "up to %d seeds from %d, %v each, for up to %v of CPU time\n", f.Runs, f.Seed, f.Duration, f.CPULimit)
	} else {
		fmt.Fprintf(f.Out, "seeds %d to %d, %v each\n", f.Seed, f.Seed+uint64(f.Runs-1), f.Duration)
	}
	if err := f.Execute(ctx); err != nil && ctx.Err() == nil {
		return err
	}
	return f.conclude()
}

// conclude prints the situations, and the totals in the last line.
func (f *simulateFlags) conclude() error {
	counts := f.Situations(f.Counts)
	writeCovered(f.Out, counts)
	if missed := counts.Missed(); len(missed) > 0 && f.Passed > 0 {
		fmt.Fprintln(f.Out, "not covered:", strings.Join(missed, ", "))
	}
	fmt.Fprintf(f.Out, "CPU time of the runs: %v\n", f.CPU.Round(time.Second))
	if f.CaughtAfter > 0 {
		fmt.Fprintf(f.Out, "%s was caught after %v of CPU time\n", f.Mutant, f.CaughtAfter.Round(time.Second))
	} else if f.Mutant != "" {
		fmt.Fprintf(f.Out, "%s was NOT caught\n", f.Mutant)
	}
	fmt.Fprintf(f.Out, "%v simulated: %d passed, %d failed, %d inconclusive\n", f.Simulated.Round(time.Second), f.Passed, len(f.Failed), len(f.Inconclusive))
	lacking := slices.DeleteFunc(counts.Missed(), func(name string) bool { return !slices.Contains(f.required, name) })
	switch {
	case len(f.Failed) > 0:
		return fmt.Errorf("%w: see the seeds %v", errViolated, f.Failed)
	case len(f.Inconclusive) > 0:
		return fmt.Errorf("inconclusive: see the seeds %v", f.Inconclusive)
	case f.Passed < f.Runs && (f.CPULimit == 0 || f.CPU < f.CPULimit):
		return errors.New("inconclusive: interrupted")
	case len(lacking) > 0:
		return fmt.Errorf("inconclusive: no run reached the required situations %s: add runs or time", strings.Join(lacking, ", "))
	}
	return nil
}
