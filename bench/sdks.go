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
	sdkPaths
	baseline        sdkPaths
	binary          string
	loads           []string
	handlers        []int
	callers, warmUp int
	plain, prefetch bool
	time            time.Duration
	dbosPool        int
	dbosPolling     time.Duration
}

func sdksCommand() *cobra.Command {
	var o sdkOptions
	cmd := &cobra.Command{
		Use:   "sdks",
		Short: "Compare the Python and TypeScript SDKs with DBOS and BullMQ",
		Long: `Starts Holdfast with one node and with three and, if they are installed, PostgreSQL for DBOS and
Redis for BullMQ. Each system has one process for its worker and callers. They get these loads in turn:

  backlog   empty workflows, all submitted before the first one runs; the only load of BullMQ
  callers   many callers, which start a workflow of 3 steps and await its result
  single    one caller of a workflow without steps

The results are printed as Markdown: throughput, latency and, on Linux, CPU time per job. Round 0 is
a warm-up and is not reported. Every job must return the right result and be stored as completed,
and every handler and step must run once.

--only also takes dbos-LANGUAGE-replicated, on a PostgreSQL with two standbys and quorum commit, and
LANGUAGE-baseline, which runs the backlog on one node with another version of the SDK.

Without --python and --typescript, pip and npm install the SDKs into a temporary directory. The
peers for TypeScript are installed into peers/node_modules, unless that exists.`,
		Example: `  go run . sdks --rounds 3 --prefetch
  go run . sdks --only python-3,dbos-python-replicated --loads callers --sync-delay 2ms
  go run . sdks --only python-1,python-baseline --loads backlog --plain --baseline-python old/bin/python`,
		Args: cobra.NoArgs,
	}
	o.addFlags(cmd, "python-1", "python-3", "dbos-python", "bullmq-python", "typescript-1", "typescript-3", "dbos-typescript", "bullmq-typescript")
	flags := cmd.Flags()
	flags.StringSliceVar(&o.loads, "loads", []string{"backlog", "callers", "single"}, "`loads` to apply")
	flags.IntSliceVar(&o.handlers, "handlers", []int{10, 100}, "`numbers` of concurrent handlers for the backlog")
	flags.IntVar(&o.callers, "callers", 64, "`number` of concurrent callers")
	flags.BoolVar(&o.plain, "plain", false, "run plain jobs on Holdfast instead of workflows")
	flags.BoolVar(&o.prefetch, "prefetch", false, "let the Holdfast workers prefetch from a backlog")
	flags.DurationVar(&o.time, "time", time.Second, "approximate `duration` of a measurement")
	flags.IntVar(&o.warmUp, "warm-up", 3000, "minimum `number` of jobs that warm up a TypeScript system for a load; a backlog takes 5 times as many")
	flags.StringVar(&o.binary, "holdfast", "", "`path` of the binary for the nodes (default: built from the checkout)")
	flags.StringVar(&o.baseline.python, "baseline-python", "", "`interpreter` for python-baseline, like --python")
	flags.StringVar(&o.baseline.typescript, "baseline-typescript", "", "`directory` for typescript-baseline, like --typescript")
	flags.StringVar(&o.python, "python", "", "Python `interpreter` that has ../sdk/python and the selected peer installed")
	flags.StringVar(&o.typescript, "typescript", "", "`directory` of the TypeScript SDK, in which npm ci has run")
	flags.IntVar(&o.dbosPool, "dbos-pool", 0, "`number` of DBOS's connections to PostgreSQL (default 4 in Python, 10 in TypeScript, and 20 with standbys or --sync-delay)")
	flags.DurationVar(&o.dbosPolling, "dbos-polling", 0, "polling `interval` of DBOS's queue (default 1ms, and 5ms with 100 handlers or more)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error { return compareSDKs(cmd.Context(), &o, os.Stdout) })
	}
	return cmd
}

type sdkComparison struct {
	comparison[*sdkSystem]
	o        *sdkOptions
	clusters map[int]*holdfast // by size
	requests int
}

// sdkLoad is a row.
type sdkLoad struct {
	row        string
	hasCallers bool
	measure    func(ctx context.Context, s *sdkSystem, warmUp bool) (sdkReport, error)
}

func compareSDKs(ctx context.Context, o *sdkOptions, out io.Writer) (err error) {
	if len(o.handlers) == 0 || slices.Min(o.handlers) < 1 || o.callers < 1 || o.time <= 0 {
		return errors.New("--handlers, --callers and --time must be positive")
	}
	if o.dbosPool != 0 && o.dbosPool < 2 || o.dbosPool > maxConnections || o.dbosPolling < 0 {
		return fmt.Errorf("--dbos-pool must be between 2 and %d, and --dbos-polling must not be negative", maxConnections)
	}
	if _, err := os.Stat("sdks"); err != nil {
		return fmt.Errorf("run bench from its own directory: %w", err)
	}
	c := &sdkComparison{comparison: comparison[*sdkSystem]{comparisonOptions: &o.comparisonOptions}, o: o, clusters: make(map[int]*holdfast)}
	loads, err := c.loads()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, c.starters()); err != nil {
		return err
	}
	var tables []*table
	for _, l := range []language{inPython, inTypeScript} {
		figures, err := c.compareIn(ctx, l, loads)
		if err != nil {
			return err
		}
		tables = append(tables, figures...)
	}
	return c.print(out, tables...)
}

// compareIn alternates between the systems of one language.
func (c *sdkComparison) compareIn(ctx context.Context, l language, loads []sdkLoad) ([]*table, error) {
	group := comparison[*sdkSystem]{comparisonOptions: c.comparisonOptions}
	group.systems = slices.DeleteFunc(slices.Clone(c.systems), func(s *sdkSystem) bool { return s.language != l })
	if len(group.systems) == 0 {
		return nil, nil
	}
	tables := newSDKTables(l, group.systems)
	for _, load := range loads {
		for round := range c.rounds + 1 {
			err := group.inTurn(ctx, round, load.row, func(ctx context.Context, s *sdkSystem) error {
				if load.hasCallers && s.backlogOnly {
					return nil
				}
				if round == 0 {
					return c.warmUp(ctx, s, load)
				}
				report, err := load.measure(ctx, s, false)
				if err == nil {
					tables.add(load.row, s.Label(), report)
				}
				return err
			})
			if err != nil {
				return nil, err
			}
		}
	}
	return tables.all(), nil
}

// warmUp applies a load without reporting it. A JIT compiler optimizes code after a number of
// calls, so a warm-up of a fixed duration would leave the slower system colder.
func (c *sdkComparison) warmUp(ctx context.Context, s *sdkSystem, load sdkLoad) error {
	enough := c.o.warmUp
	if !load.hasCallers {
		enough *= 5 // much of a backlog's code runs only once for a batch of jobs
	}
	for jobs := 0; ; {
		report, err := load.measure(ctx, s, true)
		jobs += report.Returned
		if err != nil || s.language != inTypeScript || jobs >= enough {
			return err
		}
	}
}

func (c *sdkComparison) loads() (loads []sdkLoad, err error) {
	for _, name := range c.o.loads {
		switch name {
		case "backlog":
			for _, handlers := range c.o.handlers {
				loads = append(loads, c.backlog(handlers))
			}
		case "callers":
			loads = append(loads, c.runs(runLoad{callers: c.o.callers, steps: 3}))
		case "single":
			loads = append(loads, c.runs(runLoad{callers: 1}))
		default:
			return nil, fmt.Errorf("--loads takes backlog, callers and single, not %q", name)
		}
	}
	return loads, nil
}

// backlog measures a worker in its steady state: after the first three tenths of the jobs, which
// warm the worker up, and before the last tenth, for which it has less and less to fetch. Each
// system's latest rate sets the size of its next backlog.
func (c *sdkComparison) backlog(handlers int) sdkLoad {
	const opens, closes = 3, 9
	const maxGrowth = 8
	rates := make(map[*sdkSystem]float64)
	// Handlers tend to return in waves, so the window has a whole number of those.
	tenthFor := func(s *sdkSystem) int {
		jobs := int(rates[s]*c.o.time.Seconds()) / (closes - opens)
		return handlers * (jobs/handlers + 1)
	}
	return sdkLoad{row: fmt.Sprintf("backlog, %d handlers", handlers), measure: func(ctx context.Context, s *sdkSystem, warmUp bool) (sdkReport, error) {
		// The warm-up repeats until a backlog lasts long enough to predict the size of the next.
		for {
			tenth := tenthFor(s)
			request := sdkRequest{Handlers: handlers, Prefetch: c.o.prefetch, Jobs: 10 * tenth, Window: [2]int{opens * tenth, closes * tenth}}
			report, err := c.request(ctx, s, request)
			if err != nil {
				return report, err
			}
			// A short backlog can be prefetched as a whole, which overstates the rate.
			jobs, perSecond := report.measured()
			rates[s] = min(perSecond, maxGrowth*jobs/c.o.time.Seconds())
			if !warmUp || tenthFor(s) <= 3*tenth {
				return report, nil
			}
		}
	}}
}

func (c *sdkComparison) runs(l runLoad) sdkLoad {
	return sdkLoad{row: l.String(), hasCallers: true, measure: func(ctx context.Context, s *sdkSystem, _ bool) (sdkReport, error) {
		// The number of handlers is the same for all of these loads, so that they can share a worker.
		request := sdkRequest{Handlers: max(c.o.callers, work.DefaultConcurrency), Steps: l.steps, Callers: l.callers, Seconds: c.o.time.Seconds()}
		return c.request(ctx, s, request)
	}}
}

// request applies a load, and checks its jobs.
func (c *sdkComparison) request(ctx context.Context, s *sdkSystem, request sdkRequest) (sdkReport, error) {
	c.requests++
	request.Prefix = fmt.Sprintf("%s-%d-", jobKind, c.requests)
	request.Plain = c.o.plain
	servers, err := s.serverPIDs()
	if err != nil && hasCPUTime {
		return sdkReport{}, err
	}
	report, err := s.measure(ctx, request, servers)
	if err != nil {
		return report, err
	}
	jobs, perSecond := report.measured()
	progress("  %s: %.0f jobs at %s jobs/s; CPU ms per job: %s in the application, %s in the servers",
		s.Label(), jobs, short(perSecond), short(report.cpu.applicationMs/jobs), short(report.cpu.serversMs/jobs))
	completed, err := s.completed(ctx, request)
	if err != nil {
		return report, err
	}
	return report, report.check(request, completed)
}
