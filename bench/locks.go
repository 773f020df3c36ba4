package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
)

// lockSystem is a cluster in the comparison of locks.
type lockSystem interface {
	contender
	// Connect returns the client of a new program, with its connection and session established.
	Connect(ctx context.Context) (locker, error)
	// Waiters returns the length of the queue of a lock that is held.
	Waiters(ctx context.Context, name string) (int, error)
	Activity(ctx context.Context) (activity, error)
	Stored(ctx context.Context) (storedState, error)
}

// locker is the client of one program.
type locker interface {
	Lock(ctx context.Context, name string, temporary bool) (lockGrant, error)
	Close() error
}

type lockGrant struct {
	fencingToken uint64
	release      func(context.Context) error
}

// activity has the leader's counters. An entry of the log may have several writes.
type activity struct{ calls, writes, entries float64 }

// storedState is the size of the leader's state. Its records are processes or keys.
type storedState struct{ records, bytes float64 }

type lockOptions struct {
	comparisonOptions
	loads                    []string
	time                     time.Duration
	waiters                  int
	profiles, holdfast, etcd string
}

func locksCommand() *cobra.Command {
	var o lockOptions
	cmd := &cobra.Command{
		Use:   "locks",
		Short: "Compare client.Lock with etcd's concurrency.Mutex",
		Long: `Starts three nodes of Holdfast and three of etcd, and loads them in turn. Every program has a
client and a session of its own, and calls the leader directly. The loads are:

  handover     the time from a release until a program that has waited for 300 ms has the lock
  turns        8 programs take turns of 5 ms: the fewest and the most that one of them gets
  contention   32 programs contend for one lock
  new-names    32 programs lock and release temporary locks, and what those leave in the state
  waiters      what a long queue costs the leader, according to its metrics

The run fails if a lock has two holders, or if its fencing token does not grow.`,
		Example: "  go run . locks\n  go run . locks --only holdfast --loads contention --rounds 1 --time 15s --profiles /tmp/profiles",
		Args:    cobra.NoArgs,
	}
	o.addFlags(cmd, "holdfast", "etcd")
	flags := cmd.Flags()
	flags.Lookup("rounds").DefValue = "3"
	o.rounds = 3
	flags.StringSliceVar(&o.loads, "loads", lockLoadNames(), "`names` of the loads to run")
	flags.DurationVar(&o.time, "time", 4*time.Second, "how long each load lasts; a phase of waiters lasts half as long")
	flags.IntVar(&o.waiters, "waiters", 1000, "`number` of programs in the long queue")
	flags.StringVar(&o.profiles, "profiles", "", "`directory` for CPU profiles of Holdfast's leader and clients under each load except waiters")
	flags.StringVar(&o.holdfast, "holdfast", "", "`path` of Holdfast's binary (default: built from the checkout)")
	flags.StringVar(&o.etcd, "etcd", "", "`path` of etcd's binary (default: built from its module)")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error {
			return compareLocks(cmd.Context(), &o, cmd.OutOrStdout())
		})
	}
	return cmd
}

func (o *lockOptions) check() error {
	if o.time < 100*time.Millisecond || o.time > time.Minute || o.waiters < 1 {
		return errors.New("--time must be between 100ms and 1m, and --waiters must be positive")
	}
	for _, name := range o.loads {
		if !slices.Contains(lockLoadNames(), name) {
			return fmt.Errorf("--loads takes %s, not %q", strings.Join(lockLoadNames(), ", "), name)
		}
	}
	return nil
}

func compareLocks(ctx context.Context, o *lockOptions, out io.Writer) (err error) {
	if err := o.check(); err != nil {
		return err
	}
	if o.profiles != "" {
		if err := os.MkdirAll(o.profiles, 0o755); err != nil {
			return err
		}
	}
	c := comparison[lockSystem]{comparisonOptions: &o.comparisonOptions}
	defer func() { err = errors.Join(err, c.close()) }()
	starters := map[string]startFunc[lockSystem]{"holdfast": startHoldfastLocks(o.holdfast), "etcd": startEtcdLocks(o.etcd)}
	if err := c.startAll(ctx, starters); err != nil {
		return err
	}
	tables := newLockTables(o)
	for round := 1; round <= o.rounds; round++ {
		for _, load := range lockLoads {
			if !slices.Contains(o.loads, load.name) {
				continue
			}
			err := c.inTurn(ctx, round, load.name, func(ctx context.Context, s lockSystem) error {
				trial := lockTrial{lockOptions: o, tables: tables, system: s, id: fmt.Sprintf("%s-%d", load.name, round)}
				return errors.Join(load.measure(&trial, ctx), trial.disconnect())
			})
			if err != nil {
				return err
			}
		}
	}
	return c.print(out, tables.speed, tables.turns, tables.queue, tables.leftovers)
}

type lockTables struct{ speed, turns, queue, leftovers *table }

func newLockTables(o *lockOptions) lockTables {
	t := lockTables{
		speed:     newTable("Speed"),
		turns:     newTable("%d programs take turns of %v for %v", turnTakers, turnTime, o.time),
		queue:     newTable("%d waiters", o.waiters),
		leftovers: newTable("What a released temporary lock leaves"),
	}
	// These counts are often zero, so they get no ratios.
	t.turns.ours, t.queue.ours, t.leftovers.ours = "", "", ""
	return t
}
