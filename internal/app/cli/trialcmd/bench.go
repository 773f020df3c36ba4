// Package trialcmd has the commands that put a cluster or a worker to the test: demo, break and bench.
package trialcmd

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
)

type group struct {
	term *ui.Terminal
	conn *remote.Connector
	env  *cmdline.Environment
}

// The limits of the flags.
const (
	maxBenchCallers = 10_000
	maxBenchTime    = 24 * time.Hour
)

func Bench(term *ui.Terminal, conn *remote.Connector, env *cmdline.Environment) *cobra.Command {
	g := &group{term, conn, env}
	var sessions bool
	config := loadgen.Config{}
	level := ""
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark the throughput and latency of a cluster",
		Long: `Generates load on a running cluster through the Go client and measures it. Workloads:

  lifecycle    register, claim, two fenced appends, complete, release: six calls
  write        append an event
  read         read a process, linearizable or with --read-level stale
  lease-renew  renew a lease

Without --rate the load is a closed loop: each caller sends its next call when the
previous one returns. With --rate it is an open loop: calls start on schedule whether
or not earlier ones have returned. Latency is then measured from the scheduled start,
so a stall shows in every call that it delayed.

The processes of a run remain in the cluster, so use a cluster with no other data.`,
		Example: `  holdfast bench --workload lifecycle --callers 64 --time 10s
  holdfast bench --workload read --read-level stale --callers 16 --output json
  holdfast bench --workload write --rate 2000 --callers 64`,
		Args: cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringVar(&config.Workload, "workload", "lifecycle", "workload to run: lifecycle, write, read or lease-renew")
	flags.StringVar(&level, "read-level", "linearizable", "read consistency: linearizable or stale")
	flags.IntVar(&config.Callers, "callers", 64, "number of concurrent callers")
	flags.DurationVar(&config.Time, "time", 10*time.Second, "how long to measure")
	flags.DurationVar(&config.WarmUp, "warm-up", 2*time.Second, "how long to generate load before measuring")
	flags.Float64Var(&config.Rate, "rate", 0, "start this many iterations per second (open loop) instead of waiting for responses")
	flags.IntVar(&config.PayloadBytes, "payload-bytes", 256, "size of each event payload")
	flags.BoolVar(&sessions, "sessions", false, "use client sessions for exactly-once writes, as the Go client does by default")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := checkBench(&config, level); err != nil {
			return err
		}
		var options []client.Option
		if !sessions {
			options = append(options, client.WithoutSessions())
		}
		config.Prefix = "bench-" + cmdline.RandomID()
		config.Progress = func(p loadgen.Progress) {
			phase := "measuring"
			if p.WarmingUp {
				phase = "warming up"
			}
			fmt.Fprintf(g.term.Stderr, "%s, %4.0f s: %d done, %d failed\n", phase, p.Elapsed.Seconds(), p.Iterations, p.Errors)
		}
		return g.conn.WithClient(func(s remote.Server) error {
			result, err := loadgen.Run(cmd.Context(), s, config)
			return g.term.EmitResult(result, err, func(t *ui.Table) { benchRows(t, &result) })
		}, options...)
	}
	return cmd
}

func checkBench(config *loadgen.Config, level string) error {
	switch level {
	case "linearizable":
	case "stale":
		if config.Workload != "read" {
			return cmdline.Usagef("read-level", "--read-level stale requires --workload read")
		}
		config.Workload = "read-stale"
	default:
		return cmdline.Usagef("read-level", "--read-level must be linearizable or stale, got %q", level)
	}
	if !slices.Contains(loadgen.Workloads(), config.Workload) {
		return cmdline.Usagef("workload", "--workload must be one of %s, got %q", strings.Join(loadgen.Workloads(), ", "), config.Workload)
	}
	switch {
	case config.Callers < 1 || config.Callers > maxBenchCallers:
		return cmdline.Usagef("callers", "--callers must be between 1 and %d, got %d", maxBenchCallers, config.Callers)
	case config.Time <= 0 || config.Time > maxBenchTime:
		return cmdline.Usagef("time", "--time must be positive and at most %v, got %v", maxBenchTime, config.Time)
	case config.WarmUp < 0 || config.WarmUp > maxBenchTime:
		return cmdline.Usagef("warm-up", "--warm-up must be between 0 and %v, got %v", maxBenchTime, config.WarmUp)
	case config.Rate < 0:
		return cmdline.Usagef("rate", "--rate must be positive, or 0 for a closed loop")
	case config.PayloadBytes < 0 || config.PayloadBytes > 1<<20:
		return cmdline.Usagef("payload-bytes", "--payload-bytes must be between 0 and %d, got %d", 1<<20, config.PayloadBytes)
	}
	return nil
}

func benchRows(t *ui.Table, r *loadgen.Result) {
	loop := r.Loop + " loop"
	if r.Rate > 0 {
		loop = fmt.Sprintf("open loop, target %g iterations/s", r.Rate)
	}
	t.Row("WORKLOAD", r.Workload, fmt.Sprintf("%d callers, %s, %g s", r.Callers, loop, r.Seconds))
	t.Row("CALLS/S", fmt.Sprintf("%.0f", r.OpsPerSecond), "")
	if r.Workload == "lifecycle" {
		t.Row("LIFECYCLES/S", fmt.Sprintf("%.0f", r.LifecyclesPerSec), "")
	}
	l := r.LatencyMs
	t.Row("LATENCY ms", fmt.Sprintf("p50 %.2f", l.P50), fmt.Sprintf("p90 %.2f, p99 %.2f, p99.9 %.2f, max %.2f, mean %.2f", l.P90, l.P99, l.P999, l.Max, l.Mean))
	t.Row("ERRORS", fmt.Sprint(r.Errors), "")
	for _, code := range slices.Sorted(maps.Keys(r.ErrorCodes)) {
		t.Row("", code, fmt.Sprint(r.ErrorCodes[code]))
	}
}
