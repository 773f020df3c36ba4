package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// failoverSystem is a cluster with one client, in the comparison of failovers.
type failoverSystem interface {
	contender
	Write(ctx context.Context, id string) error
	// FailLeader kills or freezes the leader. Recover undoes that, and waits until the node is ready.
	FailLeader(ctx context.Context) error
	Recover(ctx context.Context) error
	// FastElections counts the fast elections so far.
	FastElections() (int, error)
}

type failoverOptions struct {
	comparisonOptions
	sdkPaths
	roundTrip      time.Duration
	stateMiB       int
	freeze, tls    bool
	holdfast, etcd string
}

func failoverCommand() *cobra.Command {
	var o failoverOptions
	cmd := &cobra.Command{
		Use:   "failover",
		Short: "Compare how soon writes resume after the leader has failed",
		Long: `Starts a cluster of three nodes for each system, and kills their leaders in turn while one caller
writes. Each round measures the longest time between two acknowledged writes. The systems are:

  holdfast, etcd       default settings, and the Go client
  timeouts             Holdfast with --fast-elections=false
  python, typescript   Holdfast, and the SDK with its default settings`,
		Example: `  go run . failover
  go run . failover --only holdfast,etcd --round-trip 70ms
  go run . failover --only holdfast,timeouts --state-mib 1024 --rounds 10`,
		Args: cobra.NoArgs,
	}
	o.addFlags(cmd, "holdfast", "etcd", "timeouts", "python", "typescript")
	flags := cmd.Flags()
	flags.Lookup("rounds").DefValue = "20"
	o.rounds = 20
	flags.DurationVar(&o.roundTrip, "round-trip", 0, "add this `duration` to each round trip between two nodes; the client stays near all of them")
	flags.IntVar(&o.stateMiB, "state-mib", 0, "first fill Holdfast's state to this `size`")
	flags.BoolVar(&o.freeze, "freeze", false, "freeze Holdfast's leader instead of killing it")
	flags.BoolVar(&o.tls, "tls", false, "give Holdfast's nodes and the Go client certificates")
	flags.StringVar(&o.holdfast, "holdfast", "", "`path` of Holdfast's binary (default: built from the checkout)")
	flags.StringVar(&o.etcd, "etcd", "", "`path` of etcd's binary (default: built from its module)")
	flags.StringVar(&o.python, "python", "", "Python `interpreter` that has ../sdk/python installed")
	flags.StringVar(&o.typescript, "typescript", "", "`directory` of the TypeScript SDK, in which npm ci has run")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error {
			return compareFailovers(cmd.Context(), &o, cmd.OutOrStdout())
		})
	}
	return cmd
}

func (o *failoverOptions) check() error {
	switch {
	case o.roundTrip < 0 || o.roundTrip > 200*time.Millisecond || o.stateMiB < 0:
		return errors.New("--round-trip must be between 0 and 200ms, and --state-mib must not be negative")
	case (o.freeze || o.tls || o.stateMiB > 0) && slices.Contains(o.only, "etcd"):
		return errors.New("--freeze, --tls and --state-mib apply only to Holdfast: leave etcd out, as with --only holdfast,timeouts")
	case o.tls && (slices.Contains(o.only, "python") || slices.Contains(o.only, "typescript")):
		return errors.New("--tls applies only to the Go client: pass --only holdfast,timeouts")
	}
	return nil
}

// The rows of the comparison.
const (
	stallRow  = "writes resume, ms"
	decileRow = "in 9 of 10 rounds within, ms"
	fastRow   = "fast elections in all rounds"
)

func compareFailovers(ctx context.Context, o *failoverOptions, out io.Writer) (err error) {
	if err := o.check(); err != nil {
		return err
	}
	c := comparison[failoverSystem]{comparisonOptions: &o.comparisonOptions}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, o.starters()); err != nil {
		return err
	}
	stalls := newTable("After the leader has failed, with %v added to a round trip", o.roundTrip)
	for round := 1; round <= o.rounds; round++ {
		err := c.inTurn(ctx, round, "failover", func(ctx context.Context, s failoverSystem) error {
			retry.Sleep(ctx, settleTime)
			stall, err := longestStall(ctx, s, fmt.Sprint("round-", round))
			if err != nil {
				return err
			}
			stalls.add(stallRow, s.Label(), stall.Seconds()*1000)
			return s.Recover(ctx)
		})
		if err != nil {
			return err
		}
	}
	// The counts are often zero, so they get no ratios.
	counts := newTable("Elections")
	counts.ours = ""
	for _, s := range c.systems {
		sorted := slices.Sorted(slices.Values(stalls.figures[cell{stallRow, s.Label()}]))
		stalls.add(decileRow, s.Label(), sorted[len(sorted)-1-len(sorted)/10])
		fast, err := s.FastElections()
		if err != nil {
			return err
		}
		counts.add(fastRow, s.Label(), float64(fast))
	}
	return c.print(out, stalls, counts)
}

// settleTime lets a restarted node catch up, and the others reconnect to it.
const settleTime = 2 * time.Second

// longestStall fails the leader while one caller writes, and returns the longest time between two
// acknowledgments.
func longestStall(ctx context.Context, s failoverSystem, prefix string) (longest time.Duration, err error) {
	// So many writes are acknowledged before the fault, and again after it.
	const margin = 5
	failed := make(chan error, 1)
	var last time.Time
	for n, written, writtenAfter := 0, 0, 0; writtenAfter < margin; n++ {
		isAfter := len(failed) > 0
		err := s.Write(ctx, fmt.Sprint(prefix, "-", n))
		if ctx.Err() != nil {
			return 0, fmt.Errorf("no write succeeded after the leader had failed: %w", err)
		}
		if err != nil {
			time.Sleep(time.Millisecond)
			continue
		}
		written++
		if written > margin {
			longest = max(longest, time.Since(last))
		}
		last = time.Now()
		if written == margin {
			go func() { failed <- s.FailLeader(ctx) }()
		}
		if isAfter {
			writtenAfter++
		}
	}
	return longest, <-failed
}
