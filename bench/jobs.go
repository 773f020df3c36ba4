package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
)

// jobSystem is a job queue under test. A job is a number, and its handler does nothing.
type jobSystem interface {
	Label() string
	// Submit returns a function that waits for the result of the job.
	Submit(ctx context.Context, number int) (await func() error, err error)
	// Work starts one worker, whose handlers call ran.
	Work(ctx context.Context, handlers int, ran func(number int)) (stop func() error, err error)
	// Open counts the jobs that have not finished. Clear deletes the completed ones, and counts them.
	Open(ctx context.Context) (int, error)
	Clear(ctx context.Context) (int, error)
	Close() error
}

var jobStarters = map[string]func(ctx context.Context, work string, d disks) (jobSystem, error){
	"holdfast": startHoldfastJobs, "river": startRiver, "river-tuned": startTunedRiver, "asynq": startAsynq,
}

type jobOptions struct {
	disks, only        []string
	handlers           []int
	jobs, rounds, size int
	time               time.Duration
}

func jobsCommand() *cobra.Command {
	var o jobOptions
	cmd := &cobra.Command{
		Use:   "jobs",
		Short: "Compare job throughput and latency with River and Asynq",
		Long: `Starts three Holdfast nodes and, if their servers are installed, River on PostgreSQL and
Asynq on a Redis that syncs every write. River runs twice: with its default fetch cooldown of
100 ms, and as river-tuned with 1 ms.

Each system gets empty jobs in turn: 64 callers submit them, and then one worker runs them.
Every job must run once and be stored as completed. Then the latency from submit to result is
measured on the idle system, and at 10, 50 and 90 % of its maximum load.`,
		Example: "  go run . jobs\n  go run . jobs --only holdfast --size 1000000",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&o.disks, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.StringSliceVar(&o.only, "only", []string{"holdfast", "river", "river-tuned", "asynq"}, "`systems` to start")
	flags.IntSliceVar(&o.handlers, "handlers", []int{10, 100, 1000}, "`numbers` of concurrent handlers")
	flags.IntVar(&o.jobs, "jobs", 20_000, "`number` of jobs, but at most 100 for each handler")
	flags.IntVar(&o.rounds, "rounds", 3, "`number` of rounds")
	flags.DurationVar(&o.time, "time", 3*time.Second, "how long each latency is measured; 0 for none")
	flags.IntVar(&o.size, "size", 0, "add a cluster with this `number` of queued and of finished jobs, and a tenth as many leases")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error { return compareJobs(cmd.Context(), &o, os.Stdout) }
	return cmd
}

func compareJobs(ctx context.Context, o *jobOptions, out io.Writer) (err error) {
	if o.jobs < 1 || o.rounds < 1 || o.size < 0 || len(o.disks) == 0 || len(o.handlers) == 0 || slices.Min(o.handlers) < 1 {
		return errors.New("at least one job, round, disk and handler are needed")
	}
	names := o.only
	if o.size > 0 {
		names = append(slices.Clip(names), "holdfast")
	}
	var runs []*jobRun
	for i, name := range names {
		if jobStarters[name] == nil {
			return fmt.Errorf("--only takes holdfast, river, river-tuned or asynq, not %q", name)
		}
		work, d, remove, failure := makeDirs(o.disks)
		defer remove()
		if failure != nil {
			return failure
		}
		progress("starting %s", name)
		s, failure := jobStarters[name](ctx, work, d)
		if errors.Is(failure, errAbsent) {
			progress("skipping %s: its server is not installed", name)
			continue
		}
		if s != nil {
			defer func() { err = errors.Join(err, s.Close()) }()
		}
		if failure == nil && i == len(o.only) {
			failure = s.(*holdfastJobs).fill(ctx, o.size)
		}
		if failure != nil {
			return fmt.Errorf("start %s: %w", name, failure)
		}
		runs = append(runs, &jobRun{jobSystem: s, figures: make(map[string][]float64)})
	}
	for round := range o.rounds {
		for _, r := range runs {
			progress("round %d of %d: %s", round+1, o.rounds, r.Label())
			if err := r.round(ctx, o); err != nil {
				return fmt.Errorf("%s: %w", r.Label(), err)
			}
		}
	}
	return printJobs(out, runs)
}

// printJobs writes the median of each figure, with the lowest and the highest round.
func printJobs(out io.Writer, runs []*jobRun) error {
	table := tabwriter.NewWriter(out, 0, 8, 3, ' ', 0)
	var rows []string
	for _, r := range runs {
		if fmt.Fprint(table, "\t", r.Label()); len(r.rows) > len(rows) {
			rows = r.rows
		}
	}
	for _, row := range rows {
		fmt.Fprint(table, "\n", row)
		for _, r := range runs {
			fmt.Fprint(table, "\t")
			if all := slices.Sorted(slices.Values(r.figures[row])); len(all) > 0 {
				fmt.Fprintf(table, "%s (%s to %s)", short(all[len(all)/2]), short(all[0]), short(all[len(all)-1]))
			}
		}
	}
	fmt.Fprintln(table)
	return table.Flush()
}

// jobRun has the figures of a system, by row and round.
type jobRun struct {
	jobSystem
	rows    []string
	figures map[string][]float64
}

func (r *jobRun) note(value float64, format string, args ...any) {
	row := fmt.Sprintf(format, args...)
	if r.figures[row] == nil {
		r.rows = append(r.rows, row)
	}
	r.figures[row] = append(r.figures[row], value)
}

func (r *jobRun) round(ctx context.Context, o *jobOptions) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute) // do not hang on a lost job
	defer cancel()
	var submitted, done float64
	for _, handlers := range o.handlers {
		jobs, begin := min(o.jobs, 100*handlers), time.Now()
		if err := r.submit(ctx, jobs, 0); err != nil {
			return err
		}
		submitted = float64(jobs) / time.Since(begin).Seconds()
		took, err := r.work(ctx, handlers, jobs, func() (int, error) { return 0, nil })
		if err != nil {
			return err
		}
		done = float64(jobs) / took.Seconds()
		r.note(done, "jobs/s, %d handlers", handlers)
	}
	if r.note(submitted, "submits/s, %d callers", submitters); o.time == 0 {
		return nil
	}
	greatest := 1 / (1/submitted + 1/done)
	r.note(greatest, "maximum load, jobs/s")
	for _, percent := range []float64{0, 10, 50, 90} {
		if err := r.latency(ctx, o, r.jobSystem, greatest*percent/100, fmt.Sprintf("%.0f %% load", percent)); err != nil {
			return err
		}
	}
	if h, ok := r.jobSystem.(*holdfastJobs); ok {
		return h.throughEachNode(func(id string, one jobSystem) error { return r.latency(ctx, o, one, 0, "through "+id) })
	}
	return nil
}

const submitters = 64

// submit submits jobs evenly over a duration, or as fast as possible.
func (r *jobRun) submit(ctx context.Context, jobs int, over time.Duration) error {
	var next atomic.Int64
	var callers errgroup.Group
	begin := time.Now()
	for range submitters {
		callers.Go(func() (err error) {
			for n := int(next.Add(1)) - 1; n < jobs && err == nil; n = int(next.Add(1)) - 1 {
				time.Sleep(time.Until(begin.Add(over * time.Duration(n) / time.Duration(jobs))))
				_, err = r.Submit(ctx, n)
			}
			return err
		})
	}
	return callers.Wait()
}

// work runs a worker until all jobs are stored as finished, and checks that each ran once. meanwhile
// may submit probes, which have the number jobs, and returns how many.
func (r *jobRun) work(ctx context.Context, handlers, jobs int, meanwhile func() (probes int, err error)) (time.Duration, error) {
	runs, begin := make([]atomic.Int32, jobs+1), time.Now()
	var all atomic.Int64
	stop, err := r.Work(ctx, handlers, func(number int) { runs[number].Add(1); all.Add(1) })
	if err != nil {
		return 0, err
	}
	probes, err := meanwhile()
	if err == nil {
		err = poll(ctx, func() (bool, error) {
			if all.Load() < int64(jobs+probes) {
				return false, nil
			}
			open, err := r.Open(ctx)
			return open == 0, err
		})
	}
	took := time.Since(begin)
	if err := errors.Join(err, stop()); err != nil {
		return 0, err
	}
	for number := range jobs {
		if count := runs[number].Load(); count != 1 {
			return 0, fmt.Errorf("job %d ran %d times", number, count)
		}
	}
	completed, err := r.Clear(ctx)
	if err == nil && (completed != jobs+probes || all.Load() != int64(completed)) {
		err = fmt.Errorf("%d jobs ran %d times, and %d are stored as completed", jobs+probes, all.Load(), completed)
	}
	return took, err
}

// latency submits one probe at a time and waits for its result, under a steady background load.
func (r *jobRun) latency(ctx context.Context, o *jobOptions, prober jobSystem, perSecond float64, name string) error {
	var ms, submitMs []float64
	jobs := int(perSecond * o.time.Seconds())
	_, err := r.work(ctx, o.handlers[len(o.handlers)-1], jobs, func() (int, error) {
		var both errgroup.Group
		both.Go(func() error { return r.submit(ctx, jobs, o.time) })
		both.Go(func() error {
			for end := time.Now().Add(o.time); len(ms) == 0 || time.Now().Before(end); time.Sleep(pollInterval) {
				begin := time.Now()
				await, err := prober.Submit(ctx, jobs)
				if submitMs = append(submitMs, time.Since(begin).Seconds()*1000); err == nil {
					err = await()
				}
				if err != nil {
					return err
				}
				ms = append(ms, time.Since(begin).Seconds()*1000)
			}
			return nil
		})
		err := both.Wait()
		return len(ms), err
	})
	slices.Sort(submitMs)
	if slices.Sort(ms); err == nil {
		r.note(submitMs[len(ms)/2], "submit latency (ms), %s, median", name)
		r.note(ms[len(ms)/2], "result latency (ms), %s, median", name)
		r.note(ms[len(ms)*99/100], "result latency (ms), %s, p99", name)
	}
	return err
}

// pollInterval is how often a system without a blocking call is polled.
const pollInterval = 5 * time.Millisecond

func poll(ctx context.Context, done func() (bool, error)) error {
	for ; ctx.Err() == nil; time.Sleep(pollInterval) {
		if yes, err := done(); yes || err != nil {
			return err
		}
	}
	return ctx.Err()
}
