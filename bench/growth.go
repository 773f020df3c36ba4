package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

type growthOptions struct {
	sdkPaths
	binary                       string
	languages, loads             []string
	workers, sizes               []int
	keep                         []bool
	batch, minItems, maxReplayed int
	trickle                      bool
}

func growthCommand() *cobra.Command {
	var o growthOptions
	cmd := &cobra.Command{
		Use:   "growth",
		Short: "Measure how the CPU time of a workflow grows with its length",
		Long: `Runs one workflow at a time on one node, which skips time so that timers take none. Whenever the
job is suspended, the benchmark ends its next --batch waits. The loads are:

  children   a map of children, a batch at a time
  signals    a loop over signals
  timers     a map of sleeps, a batch at a time
  steps      a loop over steps, with a signal before each batch

open-children, open-signals and open-timers await all their items at once, and get all outcomes in one
attempt. Each of those signals has its own name. open-steps runs all steps at once, and never waits.

The results are printed as Markdown, with a figure for each size. CPU time is per job, after a warm-up,
and needs Linux. The node's includes the calls that end the waits. Growth is the ratio to the previous
size, and starts are runs of the workflow's function. Every job must return the right result, without
a failed attempt, and be suspended for every batch.`,
		Example: `  go run . growth --keep true
  go run . growth --languages go --workers 1 --loads signals --batch 1 --sizes 100,1000`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&o.languages, "languages", slices.Sorted(maps.Keys(growthLanguages)), "`languages` of the workers")
	flags.IntSliceVar(&o.workers, "workers", []int{1, 3}, "`numbers` of worker processes")
	flags.BoolSliceVar(&o.keep, "keep", []bool{true, false}, "`values` of the option that keeps a workflow in memory")
	flags.StringSliceVar(&o.loads, "loads", []string{"children", "signals", "timers", "steps", "open-signals"}, "`loads` to apply")
	flags.IntSliceVar(&o.sizes, "sizes", []int{100, 1000, 10_000}, "`numbers` of items in a job")
	flags.IntVar(&o.batch, "batch", 10, "`number` of items between two suspensions")
	flags.BoolVar(&o.trickle, "trickle", false, "end the waits of the open loads in batches too")
	flags.IntVar(&o.minItems, "min-items", 500, "`number` of items up to which a small job is repeated, for the warm-up and for each size")
	flags.IntVar(&o.maxReplayed, "max-replayed", 1000, "largest `size` of a job that is replayed for every batch")
	flags.StringVar(&o.binary, "holdfast", "", "`path` of the binary for the node (default: built from the checkout)")
	flags.StringVar(&o.python, "python", "", "Python `interpreter` that has ../sdk/python installed")
	flags.StringVar(&o.typescript, "typescript", "", "`directory` of the TypeScript SDK, in which npm ci has run")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return o.run(cmd.Context(), cmd.OutOrStdout()) }
	cmd.AddCommand(growthWorkerCommand())
	return cmd
}

var growthLanguages = map[string]language{"go": inGo, "python": inPython, "typescript": inTypeScript}

func (o *growthOptions) check() error {
	if !hasCPUTime {
		return errors.New("measuring CPU time needs Linux")
	}
	if min(slices.Min(o.sizes), slices.Min(o.workers), o.batch, o.minItems) < 1 {
		return errors.New("--sizes, --workers, --batch and --min-items must be positive")
	}
	return errors.Join(checkChoices("--languages", o.languages, growthLanguages), checkChoices("--loads", o.loads, growthLoads))
}

func checkChoices[T any](flag string, chosen []string, choices map[string]T) error {
	for _, name := range chosen {
		if _, ok := choices[name]; !ok {
			return fmt.Errorf("%s takes %s, not %q", flag, strings.Join(slices.Sorted(maps.Keys(choices)), ", "), name)
		}
	}
	return nil
}

func (o *growthOptions) run(ctx context.Context, out io.Writer) error {
	if err := o.check(); err != nil {
		return err
	}
	dir, _, remove, err := makeDirs(nil)
	defer remove()
	if err != nil {
		return err
	}
	if o.binary == "" {
		if o.binary, err = buildHoldfast(ctx, dir); err != nil {
			return err
		}
	}
	fmt.Fprintf(out, "With `--batch %d --trickle=%t`.\n\n", o.batch, o.trickle)
	fmt.Fprintln(out, "| Language | Workers | Kept | Load | Items | Attempts | Starts | Workers' CPU, ms | Growth | Node's CPU, ms | Growth |")
	fmt.Fprintln(out, "|---|---:|---|---|---:|---:|---:|---:|---:|---:|---:|")
	for _, name := range o.languages {
		if err := o.measureLanguage(ctx, dir, growthLanguages[name], out); err != nil {
			return err
		}
	}
	return nil
}

func (o *growthOptions) measureLanguage(ctx context.Context, dir string, l language, out io.Writer) error {
	command, err := o.workerCommand(ctx, dir, l)
	if err != nil {
		return err
	}
	for _, keep := range o.keep {
		for _, workers := range o.workers {
			s := &growthSystem{language: l, command: command, keep: keep, workers: make([]sdkProcess, workers)}
			if err := o.measureSystem(ctx, dir, s, out); err != nil {
				return fmt.Errorf("%s with --workers %d --keep %t: %w", l, workers, keep, err)
			}
		}
	}
	return nil
}

func (o *growthOptions) workerCommand(ctx context.Context, dir string, l language) ([]string, error) {
	if l == inGo {
		self, err := os.Executable()
		return []string{self, "growth", "worker"}, err
	}
	interpreter, script, err := o.holdfastApplication(ctx, dir, l, "growth")
	return []string{interpreter, script}, err
}

func (o *growthOptions) measureSystem(ctx context.Context, dir string, s *growthSystem, out io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer s.close()
	progress("starting %s with --workers %d --keep %t", s.language, len(s.workers), s.keep)
	if err := s.start(ctx, o.binary, dir); err != nil {
		return err
	}
	// The first size is the warm-up. All small jobs come first, so that none pays for a large one's garbage.
	sizes := append([]int{slices.Min(o.sizes)}, slices.Sorted(slices.Values(o.sizes))...)
	rows := make([][]growthCost, len(o.loads))
	for round, size := range sizes {
		for i, name := range o.loads {
			load := growthLoads[name]
			in := o.inputOf(load, size)
			if !s.keep && size > o.maxReplayed && in.Batch < size {
				continue
			}
			cost, err := s.measure(ctx, load, in, max(1, o.minItems/size))
			if err != nil {
				return fmt.Errorf("%d %s: %w", size, name, err)
			}
			if round > 0 {
				progress("  %d %s: %.0f ms in the workers, %.0f ms in the node", size, name, cost.applicationMs, cost.serversMs)
				rows[i] = append(rows[i], cost)
			}
		}
	}
	for i, name := range o.loads {
		fmt.Fprintf(out, "| %s | %d | %t | %s | %s |\n", s.language, len(s.workers), s.keep, name, growthCells(rows[i]))
	}
	return nil
}

func (o *growthOptions) inputOf(load growthLoad, size int) growthInput {
	in := growthInput{Calls: load.calls, Items: size, Limit: o.batch, Batch: o.batch}
	if load.open {
		in.Limit = size
	}
	if load.open && !o.trickle {
		in.Batch = size
	}
	return in
}

// growthCost is the mean of the jobs of one size.
type growthCost struct {
	cpuTime
	items, attempts, starts float64
}

func growthCells(costs []growthCost) string {
	var items, attempts, starts, workers, workersGrowth, node, nodeGrowth []string
	for i, c := range costs {
		items = append(items, short(c.items))
		attempts = append(attempts, short(c.attempts))
		starts = append(starts, short(c.starts))
		workers = append(workers, short(c.applicationMs))
		node = append(node, short(c.serversMs))
		if i > 0 {
			workersGrowth = append(workersGrowth, short(c.applicationMs/costs[i-1].applicationMs))
			nodeGrowth = append(nodeGrowth, short(c.serversMs/costs[i-1].serversMs))
		}
	}
	var cells []string
	for _, figures := range [][]string{items, attempts, starts, workers, workersGrowth, node, nodeGrowth} {
		cells = append(cells, strings.Join(figures, ", "))
	}
	return strings.Join(cells, " | ")
}
