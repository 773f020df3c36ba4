package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// The columns of the comparison of steps.
const plainSteps, usageSteps, limitedSteps = "plain", "usage", "limited"

const (
	stepKey  = "provider"
	stepUnit = "tokens"
)

// errorsOnly omits the advice to declare a version, which the handlers of the other benchmarks lack too.
var errorsOnly = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError}))

func permitsCommand() *cobra.Command {
	var o runOptions
	var waiters, parallel []int
	cmd := &cobra.Command{
		Use:   "permits",
		Short: "Measure steps under limits and budgets",
		Long: `Compares three kinds of steps, each on its own cluster of three nodes: plain ones, ones that
report their usage, and limited ones. Those also have a concurrency limit, a unit rate and a
budget, for which they never have to wait. The loads are those of the command runs.

With --waiters or --parallel, it measures instead how the cost of a step grows with the number
of steps that wait for a key, or that one job runs at once.`,
		Example: "  go run . permits\n  go run . permits --waiters 1000,10000 --parallel 1000,10000 --rounds 1",
		Args:    cobra.NoArgs,
	}
	o.addFlags(cmd, plainSteps, usageSteps, limitedSteps)
	flags := cmd.Flags()
	flags.IntSliceVar(&o.callers, "callers", []int{64, 512}, "`numbers` of concurrent callers")
	flags.DurationVar(&o.time, "time", 2*time.Second, "how long the callers of each row start new runs")
	flags.IntSliceVar(&waiters, "waiters", nil, "`numbers` of jobs whose steps wait for one key")
	flags.IntSliceVar(&parallel, "parallel", nil, "`numbers` of steps that one job runs at once")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error {
			if len(waiters)+len(parallel) > 0 {
				return measureGrowth(cmd.Context(), &o.comparisonOptions, waiters, parallel, cmd.OutOrStdout())
			}
			return compareSteps(cmd.Context(), &o, cmd.OutOrStdout())
		})
	}
	return cmd
}

func compareSteps(ctx context.Context, o *runOptions, out io.Writer) error {
	if len(o.callers) == 0 || slices.Min(o.callers) < 1 || o.time <= 0 {
		return errors.New("--callers and --time must be positive")
	}
	starters := make(map[string]startFunc[runSystem])
	for _, column := range []string{plainSteps, usageSteps, limitedSteps} {
		starters[column] = startSteps(column)
	}
	return o.compare(ctx, starters, limitedSteps, []int{10}, out)
}

// startSteps returns the starter of a cluster whose steps are those of a column.
func startSteps(column string) startFunc[runSystem] {
	return func(ctx context.Context, dir string, d disks) (runSystem, error) {
		s, err := startHoldfastRuns(ctx, dir, d)
		if err != nil {
			return s, err
		}
		h := s.(*holdfastRuns)
		h.label = column
		if column != plainSteps {
			h.usage = work.Units{stepUnit: 7}
		}
		if column == limitedSteps {
			h.jobOptions = []work.Option{work.Budget(work.Units{stepUnit: 1e9})}
			h.stepOptions = []work.StepOption{work.StepLimitKeys(stepKey), work.StepEstimate(work.Units{stepUnit: 10})}
		}
		return h, h.limitSteps(ctx, 1e6, 1e12, time.Minute)
	}
}

// limitSteps sets the limit of stepKey. A new cluster rejects it until it has raised its storage format.
func (h *holdfastJobs) limitSteps(ctx context.Context, slots, tokens uint64, per time.Duration) error {
	rate := registry.UnitRate{Unit: stepUnit, Amount: tokens, PerMs: uint64(per.Milliseconds())}
	limit := registry.Limit{Running: &slots, UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{rate}}}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for {
		err := h.client.SetLimit(ctx, registry.LimitTarget{Key: stepKey}, limit)
		if err == nil {
			return nil
		}
		if !retry.Sleep(ctx, 100*time.Millisecond) {
			return fmt.Errorf("set the limit: %w", err)
		}
	}
}
