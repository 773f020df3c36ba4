package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/work"
)

type sdkOptions struct {
	comparisonOptions
	handlers           []int
	callers, nodes     int
	prefetch           bool
	time               time.Duration
	python, typescript string
	dbosPool           int
	dbosPolling        time.Duration
}

func sdksCommand() *cobra.Command {
	var o sdkOptions
	cmd := &cobra.Command{
		Use:   "sdks",
		Short: "Measure the Python and TypeScript SDKs, and compare with DBOS for Python",
		Long: `Starts three Holdfast nodes and, if it is installed, PostgreSQL for DBOS. Each SDK runs in one
process. They are loaded in turn with a backlog of empty jobs, with many callers that start a
function of 3 steps and await its result, and with one caller of a function without steps.

For equal durability, give --nodes 1, or put dbos-replicated in the place of dbos in --only. That is
DBOS on a PostgreSQL with two standbys and quorum commit.

Round 0 is a warm-up and is not reported. Every job must return the right result and be stored
as completed, and every handler and step must run once. The results are printed as Markdown.

Without --python and --typescript, pip and npm install what is needed into a temporary directory.`,
		Example: `  go run . sdks --rounds 3
  go run . sdks --nodes 1 --prefetch
  go run . sdks --only python,dbos --sync-delay 2ms
  go run . sdks --python .venv/bin/python --typescript ../sdk/typescript`,
		Args: cobra.NoArgs,
	}
	o.addFlags(cmd, "python", "typescript", "dbos")
	flags := cmd.Flags()
	flags.IntSliceVar(&o.handlers, "handlers", []int{10, 100}, "`numbers` of concurrent handlers for the backlog")
	flags.IntVar(&o.callers, "callers", 64, "`number` of concurrent callers")
	flags.IntVar(&o.nodes, "nodes", 3, "`number` of Holdfast nodes")
	flags.BoolVar(&o.prefetch, "prefetch", false, "let the Holdfast workers prefetch")
	flags.DurationVar(&o.time, "time", time.Second, "how long callers start new runs, and about how long a backlog lasts")
	flags.StringVar(&o.python, "python", "", "Python `interpreter` that has ../sdk/python and sdks/requirements.txt installed")
	flags.StringVar(&o.typescript, "typescript", "", "`directory` of the TypeScript SDK, in which npm ci has run")
	flags.IntVar(&o.dbosPool, "dbos-pool", 20, "`number` of DBOS's connections to PostgreSQL")
	flags.DurationVar(&o.dbosPolling, "dbos-polling", 0, "polling `interval` of DBOS's queue (default 1ms, and 5ms with 100 handlers or more)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error { return compareSDKs(cmd.Context(), &o, os.Stdout) })
	}
	return cmd
}

type sdkComparison struct {
	comparison[sdkSystem]
	o        *sdkOptions
	cluster  *holdfastJobs
	requests int
}

// sdkLoad is a row.
type sdkLoad struct {
	row     string
	table   *table
	measure func(context.Context, sdkSystem) (float64, error)
}

func compareSDKs(ctx context.Context, o *sdkOptions, out io.Writer) (err error) {
	if len(o.handlers) == 0 || slices.Min(o.handlers) < 1 || o.callers < 1 || o.nodes < 1 || o.time <= 0 {
		return errors.New("--handlers, --callers, --nodes and --time must be positive")
	}
	if o.dbosPool < 2 || o.dbosPool > maxConnections || o.dbosPolling < 0 {
		return fmt.Errorf("--dbos-pool must be between 2 and %d, and --dbos-polling must not be negative", maxConnections)
	}
	if _, err := os.Stat("sdks"); err != nil {
		return fmt.Errorf("run bench from its own directory: %w", err)
	}
	c := &sdkComparison{comparison: comparison[sdkSystem]{comparisonOptions: &o.comparisonOptions}, o: o}
	backlogs := newTable("Run a backlog of empty jobs in one process, jobs/s")
	throughput := newTable("Start a function and await its result, runs/s")
	latency := newTable("Start a function and await its result, median ms")
	for _, t := range []*table{backlogs, throughput, latency} {
		t.ours, t.peer = pythonLabel, dbosPythonLabel
		if slices.Contains(o.only, "dbos-replicated") {
			t.peer += replicatedSuffix
		}
	}
	var loads []sdkLoad
	for _, handlers := range o.handlers {
		loads = append(loads, c.backlog(handlers, backlogs))
	}
	loads = append(loads, c.runs(runLoad{o.callers, 3, throughput, runsPerSecond}), c.runs(runLoad{1, 0, latency, medianLatency}))

	defer func() { err = errors.Join(err, c.close()) }()
	starters := map[string]startFunc[sdkSystem]{
		"python": c.startPython, "typescript": c.startTypeScript, "dbos": c.startDBOS(false), "dbos-replicated": c.startDBOS(true),
	}
	if err := c.startAll(ctx, starters); err != nil {
		return err
	}
	for round := range o.rounds + 1 {
		for _, l := range loads {
			err := c.inTurn(ctx, round, l.row, func(ctx context.Context, s sdkSystem) error {
				figure, err := l.measure(ctx, s)
				if round > 0 {
					l.table.add(l.row, s.Label(), figure)
				}
				return err
			})
			if err != nil {
				return err
			}
		}
	}
	return c.print(out, backlogs, throughput, latency)
}

// backlog measures the rate at which handlers return after their first wave, as [drained] does.
// Each system's latest rate sets the size of its next backlog.
func (c *sdkComparison) backlog(handlers int, t *table) sdkLoad {
	const minWaves, minJobs = 5, 200
	rates := make(map[sdkSystem]float64)
	size := func(s sdkSystem) int {
		timed := max(minJobs, int(rates[s]*c.o.time.Seconds()))
		return handlers * max(minWaves, timed/handlers+1)
	}
	return sdkLoad{fmt.Sprintf("%d handlers", handlers), t, func(ctx context.Context, s sdkSystem) (float64, error) {
		// The warm-up repeats until a backlog lasts long enough to predict the size of the next.
		for warmUp := rates[s] == 0; ; {
			jobs := size(s)
			report, err := c.request(ctx, s, sdkRequest{Handlers: handlers, Jobs: jobs})
			if err != nil {
				return 0, err
			}
			slices.Sort(report.ReturnedMs)
			rates[s] = float64(jobs-handlers) * 1000 / (report.ReturnedMs[jobs-1] - report.ReturnedMs[handlers-1])
			progress("  %s: %d jobs at %s jobs/s", s.Label(), jobs, short(rates[s]))
			if !warmUp || size(s) <= 3*jobs {
				return rates[s], nil
			}
		}
	}}
}

func (c *sdkComparison) runs(l runLoad) sdkLoad {
	request := sdkRequest{Handlers: max(l.callers, work.DefaultConcurrency), Steps: l.steps, Callers: l.callers, Seconds: c.o.time.Seconds()}
	return sdkLoad{l.String(), l.table, func(ctx context.Context, s sdkSystem) (float64, error) {
		report, err := c.request(ctx, s, request)
		return l.figure(report.LatenciesMs, time.Duration(report.TookMs*float64(time.Millisecond))), err
	}}
}

// request applies a load, and checks its jobs.
func (c *sdkComparison) request(ctx context.Context, s sdkSystem, request sdkRequest) (sdkReport, error) {
	c.requests++
	request.Prefix = fmt.Sprintf("%s-%d-", jobKind, c.requests)
	request.Prefetch = c.o.prefetch
	report, err := s.measure(ctx, request)
	if err != nil {
		return report, err
	}
	completed, err := s.completed(ctx, request)
	if err != nil {
		return report, err
	}
	return report, report.check(request, completed)
}
