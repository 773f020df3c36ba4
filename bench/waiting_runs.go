package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/work"
)

// waitingRuns measures what long runs cost while they wait, and when they resume.
type waitingRuns struct {
	runs, steps, stepBytes, replays, nodes int
	threshold, disk                        string

	cluster *localcluster.Cluster
	client  *client.Client
}

func waitingCommand() *cobra.Command {
	var w waitingRuns
	cmd := &cobra.Command{
		Use:   "waiting",
		Short: "Measure the state and the replay of runs with large steps",
		Long: `Runs jobs that record many large step results and then wait for a signal, on nodes
with --step-value-threshold and a value store in a directory. Prints the size of the
state, and the time from a signal to the result on a worker that has not seen the job.

The default size writes 10 GB. With --threshold 1MiB the results stay in memory.`,
		Example: "  go run . waiting\n  go run . waiting --runs 50 --threshold 1MiB",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&w.disk, "disk", os.TempDir(), "`directory` for the nodes' data and the value store")
	flags.IntVar(&w.nodes, "nodes", 1, "`number` of nodes")
	flags.IntVar(&w.runs, "runs", 5000, "`number` of waiting runs")
	flags.IntVar(&w.steps, "steps", 100, "`number` of steps in a run")
	flags.IntVar(&w.stepBytes, "step-bytes", 20_000, "`size` of a step's result")
	flags.IntVar(&w.replays, "replays", 21, "`number` of runs to resume")
	flags.StringVar(&w.threshold, "threshold", "4KiB", "the nodes' --step-value-threshold, in `bytes`")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if w.nodes < 1 || w.steps < 1 || w.stepBytes < 100 || w.replays < 1 || w.runs < w.replays {
			return errors.New("--nodes, --steps and --replays must be at least 1, --step-bytes at least 100, and --runs at least --replays")
		}
		return w.measure(cmd.Context())
	}
	return cmd
}

func (w *waitingRuns) measure(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp(w.disk, "holdfast-bench")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	binary := filepath.Join(dir, "holdfast")
	if err := build(ctx, binary, "./cmd/holdfast", "-C", ".."); err != nil {
		return err
	}
	w.cluster, err = localcluster.NewCluster(localcluster.Options{
		Binary: binary, Dir: dir, Nodes: w.nodes,
		Args: []string{"--value-store", filepath.Join(dir, "values"), "--step-value-threshold", w.threshold},
	})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.cluster.Close()) }()
	if err := w.cluster.Start(); err != nil {
		return err
	}
	if err := w.cluster.AwaitReady(ctx); err != nil {
		return err
	}
	if w.client, err = client.Dial(w.cluster.Addrs()); err != nil {
		return err
	}
	defer w.client.Close()
	if err := w.fill(ctx); err != nil {
		return err
	}
	if err := w.printSize(ctx); err != nil {
		return err
	}
	return w.replay(ctx)
}

func waitingID(run int) string { return fmt.Sprintf("run-%d", run) }

// result differs for every step of every run, so that a replay can check it.
func (w *waitingRuns) result(id string, step int) string {
	prefix := fmt.Sprintf("%s/%d ", id, step)
	return prefix + strings.Repeat("x", w.stepBytes-len(prefix)-len(`""`))
}

func (w *waitingRuns) startWorker(ctx context.Context) (stop func() error) {
	worker := work.NewWorker(w.client, work.WithConcurrency(64), work.WithLogger(warnings))
	work.HandleWith(worker, jobKind, func(ctx context.Context, run *work.Run, _ struct{}) (ran int, err error) {
		for step := range w.steps {
			want := w.result(run.ID(), step)
			got, err := work.Do(ctx, run, strconv.Itoa(step), func(context.Context) (string, error) {
				ran++
				return want, nil
			})
			if err != nil {
				return ran, err
			}
			if got != want {
				return ran, fmt.Errorf("step %d returns %.40q", step, got)
			}
		}
		_, err = work.OnSignal[bool](ctx, run, "resume").Await(ctx)
		return ran, err
	}, work.HandlerVersion(1))
	return startWorker(ctx, worker)
}

// fill returns once all runs are suspended.
func (w *waitingRuns) fill(ctx context.Context) (err error) {
	for run := range w.runs {
		if _, err := work.Submit(ctx, w.client, jobKind, struct{}{}, work.ID(waitingID(run))); err != nil {
			return err
		}
	}
	stop := w.startWorker(ctx)
	defer func() { err = errors.Join(err, stop()) }()
	for round := 1; retry.Sleep(ctx, 200*time.Millisecond); round++ {
		counts, err := w.client.WorkCounts(ctx)
		if err != nil {
			return err
		}
		if len(counts) == 0 || int(counts[0].Ready+counts[0].Running+counts[0].Waiting) < w.runs {
			return errors.New("a run has failed")
		}
		if int(counts[0].Waiting) == w.runs {
			return nil
		}
		if round%100 == 0 {
			progress("%d of %d runs are waiting", counts[0].Waiting, w.runs)
		}
	}
	return ctx.Err()
}

func (w *waitingRuns) printSize(ctx context.Context) error {
	metrics := "http://" + w.cluster.Node(0).HTTPAddr + "/metrics"
	state, stateErr := gauge(ctx, metrics, "holdfast_state_bytes")
	memory, memoryErr := residentMemory(ctx, metrics)
	cpu, cpuErr := gauge(ctx, metrics, "process_cpu_seconds_total")
	steps := float64(w.runs * w.steps)
	fmt.Printf("%d waiting runs of %d steps of %d bytes, threshold %s\n", w.runs, w.steps, w.stepBytes, w.threshold)
	fmt.Printf("%-28s %.1f MB, %.0f bytes per step\n", "state", state/1e6, state/steps)
	fmt.Printf("%-28s %.0f MB\n", "memory of a node", float64(memory)/1e6)
	fmt.Printf("%-28s %.2f ms per step\n", "CPU of a node", cpu*1000/steps)
	return errors.Join(stateErr, memoryErr, cpuErr)
}

// replay resumes one run at a time, on a new worker, whose cache has no journal.
func (w *waitingRuns) replay(ctx context.Context) (err error) {
	stop := w.startWorker(ctx)
	defer func() { err = errors.Join(err, stop()) }()
	var took []time.Duration
	for i := range w.replays {
		id, begin := waitingID(i*w.runs/w.replays), time.Now()
		if err := work.Signal(ctx, w.client, id, "resume", true); err != nil {
			return err
		}
		ran, err := work.Await[int](ctx, w.client, id)
		if err != nil {
			return err
		}
		if ran > 0 {
			return fmt.Errorf("%s ran %d steps in its replay", id, ran)
		}
		took = append(took, time.Since(begin).Round(100*time.Microsecond))
	}
	slices.Sort(took)
	fmt.Printf("%-28s median %v (%v to %v)\n", "from signal to result", took[len(took)/2], took[0], took[len(took)-1])
	return nil
}
