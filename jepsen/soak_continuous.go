package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/holdfast-registry/holdfast/jepsen/internal/soak"
	"github.com/holdfast-registry/holdfast/jepsen/run"
)

// continuousFlags are the flags of soak --continuous.
type continuousFlags struct {
	soak.Options
	enabled bool
	// own has the flags that need --continuous.
	own pflag.FlagSet
}

// sharedSoakFlags apply with and without --continuous.
var sharedSoakFlags = []string{"continuous", "time", "seed", "dir", "keep"}

func (c *continuousFlags) bind(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&c.enabled, "continuous", false, "keep one cluster for the whole time, and also fail on growth")
	c.own.IntVar(&c.Rate, "rate", 3, "with --continuous, the `number` of workflows per second")
	c.own.DurationVar(&c.WarmUp, "warm-up", 5*time.Minute, "with --continuous, the time in which growth is ignored")
	c.own.DurationVar(&c.FaultEvery, "fault-every", 2*time.Minute, "with --continuous, the time between faults")
	c.own.BoolVar(&c.PlantLeak, "plant-leak", false, "with --continuous, make the nodes and workers leak, which must fail the run")
	cmd.Flags().AddFlagSet(&c.own)
}

// rejectUnused returns an error for each given flag that belongs to the other mode.
func (c *continuousFlags) rejectUnused(cmd *cobra.Command, _ []string) (err error) {
	cmd.Flags().Visit(func(flag *pflag.Flag) {
		isOwn := c.own.Lookup(flag.Name) != nil
		switch {
		case isOwn && !c.enabled:
			err = errors.Join(err, fmt.Errorf("--%s requires --continuous", flag.Name))
		case !isOwn && c.enabled && !slices.Contains(sharedSoakFlags, flag.Name):
			err = errors.Join(err, fmt.Errorf("--%s does not apply to --continuous: remove one of them", flag.Name))
		}
	})
	return err
}

func (c *continuousFlags) run(cmd *cobra.Command, shared *runFlags) (err error) {
	c.Progress = cmd.OutOrStdout()
	c.Time = shared.Time
	c.Seed = shared.Seed
	if !cmd.Flags().Changed("seed") {
		c.Seed = rand.Uint64N(1_000_000)
	}
	if err := c.Check(); err != nil {
		return err
	}
	if c.Dir, err = folder(shared.Dir); err != nil {
		return err
	}
	fmt.Fprintf(c.Progress, "seed %d, %v at %d workflows a second, directory %s\n", c.Seed, c.Time, c.Rate, c.Dir)
	result, err := soak.Run(cmd.Context(), c.Options)
	for _, trend := range result.Trends {
		fmt.Fprintln(c.Progress, trend)
	}
	for _, failure := range result.Failures {
		fmt.Fprintln(c.Progress, failure)
	}
	fmt.Fprintf(c.Progress, "%d workflows, %d faults, %d backups, %d failures; report: %s\n",
		result.Workflows, len(result.Faults), result.Backups, len(result.Failures), filepath.Join(c.Dir, soak.ReportFile))
	switch {
	case len(result.Failures) > 0:
		return errors.Join(errViolated, err)
	case result.Inconclusive != "":
		return errors.Join(fmt.Errorf("inconclusive: %s", result.Inconclusive), err)
	case err != nil || shared.keep:
		return err
	}
	return run.Clean(c.Dir)
}

func soakWorkerCommand() *cobra.Command {
	return &cobra.Command{
		Use: soak.WorkerCommand, Short: "Run a worker of the soak test (started by the harness)", Hidden: true, Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return soak.RunWorker(cmd.Context(), os.Stdin, cmd.OutOrStdout())
		},
	}
}
