package main

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"
)

// jobSystem is a job queue under test. A job is a number.
type jobSystem interface {
	contender
	// Submit returns a function that waits for the result of the job.
	Submit(ctx context.Context, number int) (await func() error, err error)
	// Work starts one worker, whose handlers call ran.
	Work(ctx context.Context, handlers int, ran func(number int)) (stop func() error, err error)
	// Open counts the jobs that have not finished. Clear deletes the completed ones, and counts them.
	Open(ctx context.Context) (int, error)
	Clear(ctx context.Context) (int, error)
}

// bulkSubmitter is a job queue that takes many jobs in one call.
type bulkSubmitter interface {
	// SubmitAll submits the jobs with count consecutive numbers.
	SubmitAll(ctx context.Context, first, count int) error
}

var jobStarters = map[string]startFunc[jobSystem]{
	"holdfast": startHoldfastJobs, "river": startDefaultRiver, "river-tuned": startTunedRiver, "asynq": startAsynq,
	"embedded": startEmbeddedJobs, "river-replicated": startReplicatedRiver,
}

type jobOptions struct {
	comparisonOptions
	handlers                 []int
	jobs, size               int
	drain, handlerTime, time time.Duration
}

func jobsCommand() *cobra.Command {
	var o jobOptions
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "Compare job throughput and latency with River and Asynq",
		Long: `Starts three Holdfast nodes and, if their servers are installed, River on PostgreSQL and
Asynq on a Redis that syncs every write. River runs twice: with its default fetch cooldown of
100 ms, and as river-tuned with 1 ms. The systems are loaded in turn, to measure:

  - how fast one worker drains a backlog, with empty handlers and with slow ones;
  - how fast jobs are submitted, one at a time by 64 callers and in bulk;
  - the latency from submit to result, idle and at 10, 50 and 90 % of the maximum load.

For equal durability, --only also takes embedded, which is one node in this process, and
river-replicated, which is river-tuned on a PostgreSQL with two standbys and quorum commit.

Round 0 sizes the backlogs and is not reported. Every job must run once and be stored as
completed. The results are printed as Markdown.`,
		Example: `  go run . jobs
  go run . jobs --sync-delay 2ms --time 0
  go run . jobs --only holdfast,river-tuned --handler-time 0 --time 0
  go run . jobs --only embedded,river-tuned,holdfast,river-replicated
  go run . jobs --only holdfast --size 1000000`,
		Args: cobra.NoArgs,
	}
	o.addFlags(cmd, "holdfast", "river-tuned", "river", "asynq")
	flags := cmd.Flags()
	flags.IntSliceVar(&o.handlers, "handlers", []int{10, 100, 1000}, "`numbers` of concurrent handlers")
	flags.DurationVar(&o.drain, "drain", 2*time.Second, "how long a system should take to drain each backlog")
	flags.IntVar(&o.jobs, "jobs", 200_000, "maximum `number` of jobs in a backlog, which has at least two for each handler")
	flags.DurationVar(&o.handlerTime, "handler-time", 50*time.Millisecond, "how long a slow handler takes; 0 for no slow handlers")
	flags.DurationVar(&o.time, "time", 3*time.Second, "how long each latency is measured; 0 for none")
	flags.IntVar(&o.size, "size", 0, "add a cluster with this `number` of queued and of finished jobs, and a tenth as many leases")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error { return compareJobs(cmd.Context(), &o, os.Stdout) })
	}
	return cmd
}

// jobComparison is the state of the command jobs.
type jobComparison struct {
	comparison[jobSystem]
	o        *jobOptions
	backlogs []*backlog
	// busiest is the backlog of empty jobs with the most handlers.
	busiest *backlog

	empty, slow, lag, submits, limits, latencies *table
}

func compareJobs(ctx context.Context, o *jobOptions, out io.Writer) (err error) {
	if o.jobs < 1 || len(o.handlers) == 0 || slices.Min(o.handlers) < 1 {
		return errors.New("at least one job and one handler are needed")
	}
	if o.drain <= 0 || o.size < 0 || o.handlerTime < 0 || o.time < 0 {
		return errors.New("--drain must be positive, and --size, --handler-time and --time must not be negative")
	}
	c := newJobComparison(o)
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, jobStarters); err != nil {
		return err
	}
	if o.size > 0 {
		if err := c.start(ctx, "holdfast with --size", startFilledHoldfast(o.size)); err != nil {
			return err
		}
	}
	for _, b := range c.backlogs {
		if err := c.inTurn(ctx, 0, b.String(), func(ctx context.Context, s jobSystem) error { return b.calibrate(ctx, s, o) }); err != nil {
			return err
		}
	}
	// The first concurrent submissions open the connections, so they are not reported either.
	if err := c.inTurn(ctx, 0, "submission", c.measureSubmission); err != nil {
		return err
	}
	clear(c.submits.figures)
	for round := 1; round <= o.rounds; round++ {
		if err := c.round(ctx, round); err != nil {
			return err
		}
	}
	return c.print(out, c.empty, c.slow, c.lag, c.submits, c.limits, c.latencies)
}

func newJobComparison(o *jobOptions) *jobComparison {
	c := &jobComparison{
		comparison: comparison[jobSystem]{comparisonOptions: &o.comparisonOptions},
		o:          o,
		empty:      newTable("Backlog of empty jobs, jobs/s"),
		slow:       newTable("Backlog of jobs that take %v, jobs/s", o.handlerTime),
		lag:        newTable("From the last handler's return until all results are stored, ms"),
		submits:    newTable("Submission, jobs/s"),
		limits:     newTable("Maximum load, jobs/s"),
		latencies:  newTable("Latency, ms"),
	}
	for _, handlers := range slices.Compact(slices.Sorted(slices.Values(o.handlers))) {
		c.busiest = newBacklog(handlers, 0, c.empty)
		c.backlogs = append(c.backlogs, c.busiest)
		if o.handlerTime > 0 {
			c.backlogs = append(c.backlogs, newBacklog(handlers, o.handlerTime, c.slow))
		}
	}
	return c
}

func (c *jobComparison) round(ctx context.Context, round int) error {
	for _, b := range c.backlogs {
		err := c.inTurn(ctx, round, b.String(), func(ctx context.Context, s jobSystem) error { return c.measureBacklog(ctx, s, b) })
		if err != nil {
			return err
		}
	}
	if err := c.inTurn(ctx, round, "submission", c.measureSubmission); err != nil || c.o.time == 0 {
		return err
	}
	return c.inTurn(ctx, round, "latency", c.measureLatencies)
}
