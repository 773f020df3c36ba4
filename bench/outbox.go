package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"
)

// outboxSystem is a job queue that takes jobs in the application's transaction.
type outboxSystem interface {
	jobSystem
	database() *postgres
	Enqueue(ctx context.Context, tx pgx.Tx, number int) error
	// Delivered reports whether workers can see all committed jobs.
	Delivered(ctx context.Context) (bool, error)
}

var outboxStarters = map[string]startFunc[outboxSystem]{
	"holdfast": startHoldfastOutbox, "river": asOutbox(startDefaultRiver), "river-tuned": asOutbox(startTunedRiver),
}

const (
	outboxHandlers = 100
	// probeGap is the least pause between two probes. It lets every system become idle.
	probeGap = 20 * time.Millisecond
)

type outboxOptions struct {
	comparisonOptions
	connections          []int
	transactions, probes int
	stepTime             time.Duration
}

func outboxCommand() *cobra.Command {
	var o outboxOptions
	cmd := &cobra.Command{
		Use:   "outbox",
		Short: "Compare transactional enqueueing with River, and SQL steps with plain ones",
		Long: `Starts three Holdfast nodes with a relay, and River, each with its own PostgreSQL. Every
transaction inserts an order and enqueues a job, with worksql.SubmitPgx or InsertTx. The systems
are loaded in turn, to measure:

  - transactions per second until all have committed, and until all jobs are delivered;
  - the same with a worker running, until all jobs are stored as completed;
  - the time from the call of Commit to the start of the handler, when idle.

It then compares three kinds of steps under the loads of the command runs: plain ones, plain ones
that insert a row in a transaction, and SQL steps that insert that row.

Round 0 is a warm-up and is not reported. Every job and step must run once.`,
		Example: "  go run . outbox --rounds 3\n  go run . outbox --only holdfast,river --step-time 0",
		Args:    cobra.NoArgs,
	}
	o.addFlags(cmd, "holdfast", "river-tuned")
	flags := cmd.Flags()
	flags.IntSliceVar(&o.connections, "connections", []int{1, 32}, "`numbers` of concurrent transactions")
	flags.IntVar(&o.transactions, "transactions", 4000, "`number` of transactions in each measurement")
	flags.IntVar(&o.probes, "probes", 200, "`number` of transactions whose latency is measured in each round")
	flags.DurationVar(&o.stepTime, "step-time", 2*time.Second, "how long each load of steps lasts; 0 for none")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error {
			if err := compareOutboxes(cmd.Context(), &o, cmd.OutOrStdout()); err != nil || o.stepTime == 0 {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout())
			return compareSQLSteps(cmd.Context(), o.comparisonOptions, o.stepTime, cmd.OutOrStdout())
		})
	}
	return cmd
}

func compareOutboxes(ctx context.Context, o *outboxOptions, out io.Writer) (err error) {
	if len(o.connections) == 0 || slices.Min(o.connections) < 1 || slices.Max(o.connections) > maxConnections {
		return fmt.Errorf("--connections must be between 1 and %d", maxConnections)
	}
	if o.transactions < 1 || o.probes < 1 || o.stepTime < 0 {
		return errors.New("--transactions and --probes must be positive, and --step-time must not be negative")
	}
	c := comparison[outboxSystem]{comparisonOptions: &o.comparisonOptions}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, outboxStarters); err != nil {
		return err
	}
	rates := newTable("Insert an order and enqueue a job, transactions/s")
	latencies := newTable("From the call of Commit to the start of the handler, idle, ms")
	err = c.inTurn(ctx, 0, "warm-up", func(ctx context.Context, s outboxSystem) error {
		return measureTransactions(ctx, s, slices.Max(o.connections), 1+o.transactions/4, newTable(""))
	})
	if err != nil {
		return err
	}
	for round := 1; round <= o.rounds; round++ {
		for _, connections := range o.connections {
			err := c.inTurn(ctx, round, connectionsRow(connections), func(ctx context.Context, s outboxSystem) error {
				return measureTransactions(ctx, s, connections, o.transactions, rates)
			})
			if err != nil {
				return err
			}
		}
		err := c.inTurn(ctx, round, "latency", func(ctx context.Context, s outboxSystem) error { return measureStarts(ctx, s, o.probes, latencies) })
		if err != nil {
			return err
		}
	}
	return c.print(out, rates, latencies)
}

func connectionsRow(connections int) string {
	if connections == 1 {
		return "1 connection"
	}
	return fmt.Sprint(connections, " connections")
}

// measureTransactions places orders without a worker, and then as many again beside one.
func measureTransactions(ctx context.Context, s outboxSystem, connections, orders int, rates *table) error {
	add := func(until string, took time.Duration) {
		rates.add(connectionsRow(connections)+", "+until, s.Label(), float64(orders)/took.Seconds())
	}
	begin := time.Now()
	if err := placeOrders(ctx, s, connections, orders); err != nil {
		return err
	}
	add("committed", time.Since(begin))
	if err := poll(ctx, func() (bool, error) { return s.Delivered(ctx) }); err != nil {
		return err
	}
	add("delivered", time.Since(begin))
	if _, err := runJobs(ctx, s, outboxHandlers, 0, orders, nil); err != nil {
		return err
	}
	d, err := runJobs(ctx, s, outboxHandlers, 0, orders, func() (int, error) {
		begin = time.Now()
		return 0, placeOrders(ctx, s, connections, orders)
	})
	if err != nil {
		return err
	}
	add("done", d.storedAt.Sub(begin))
	return nil
}

func placeOrders(ctx context.Context, s outboxSystem, connections, orders int) error {
	var next atomic.Int64
	var callers errgroup.Group
	for range connections {
		callers.Go(func() (err error) {
			for n := int(next.Add(1)) - 1; n < orders && err == nil; n = int(next.Add(1)) - 1 {
				_, err = placeOrder(ctx, s, n)
			}
			return err
		})
	}
	return callers.Wait()
}

// placeOrder returns the time just before its commit.
func placeOrder(ctx context.Context, s outboxSystem, number int) (committing time.Time, err error) {
	err = pgx.BeginFunc(ctx, s.database().pool, func(tx pgx.Tx) error {
		if err := insertOrder(ctx, tx, number); err != nil {
			return err
		}
		err := s.Enqueue(ctx, tx, number)
		committing = time.Now()
		return err
	})
	return committing, err
}

func insertOrder(ctx context.Context, tx pgx.Tx, number int) error {
	_, err := tx.Exec(ctx, "insert into orders (number) values ($1)", number)
	return err
}

// measureStarts places one order at a time. The first is not timed, because it waits for the worker.
func measureStarts(ctx context.Context, s outboxSystem, probes int, latencies *table) (err error) {
	started := make(chan time.Time, probes+1)
	stop, err := s.Work(ctx, outboxHandlers, func(int) { started <- time.Now() })
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, stop()) }()
	var ms []float64
	for number := range probes + 1 {
		// The random part keeps the probes out of step with any polling.
		time.Sleep(probeGap + rand.N(probeGap))
		committing, err := placeOrder(ctx, s, number)
		if err != nil {
			return err
		}
		select {
		case at := <-started:
			ms = append(ms, at.Sub(committing).Seconds()*1000)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	ms = slices.Sorted(slices.Values(ms[1:]))
	latencies.add("median", s.Label(), spreadOf(ms).Median)
	latencies.add("p99", s.Label(), ms[len(ms)*99/100])
	err = poll(ctx, func() (bool, error) {
		open, err := s.Open(ctx)
		return open == 0, err
	})
	if err == nil {
		_, err = s.Clear(ctx)
	}
	return err
}
