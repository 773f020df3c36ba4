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

type chatOptions struct {
	sdkOptions
	turns              []int
	window, replyBytes int
}

func chatCommand() *cobra.Command {
	var o chatOptions
	cmd := &cobra.Command{
		Use:   "chat",
		Short: "Measure what a turn of a long conversation costs the node and the network",
		Long: `Starts one node and one worker for each language. A chat is a job that loops over a signal and
a step, and is suspended between its turns. Each figure is the mean of the turns around the given
one. The signals of the turns in between are sent ahead, so those run without a suspension.

The node's CPU time includes the signal, and is also shown without what the node uses in the same
time while it is idle. The bytes are those between the worker and the node, in both directions.`,
		Example: `  go run . chat --rounds 3
  go run . chat --only python --python .venv/bin/python --turns 10,100`,
		Args: cobra.NoArgs,
	}
	o.addFlags(cmd, "go", "python")
	flags := cmd.Flags()
	flags.IntSliceVar(&o.turns, "turns", []int{10, 100, 1000}, "`numbers` of the turns to measure, ascending")
	flags.IntVar(&o.window, "window", 16, "`number` of turns around each of them")
	flags.IntVar(&o.replyBytes, "reply-bytes", 5000, "`size` of a step's result")
	flags.StringVar(&o.python, "python", "", "Python `interpreter` that has ../sdk/python installed")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return within(cmd, environment{syncDelay: o.syncDelay}, func() error { return measureChats(cmd.Context(), &o, os.Stdout) })
	}
	return cmd
}

// before returns the last turn before the window around a turn.
func (o *chatOptions) before(turn int) int { return turn - o.window/2 }

func (o *chatOptions) check() error {
	if len(o.turns) == 0 || o.window < 1 || o.replyBytes < 0 || o.replyBytes > maxPayload/2 {
		return fmt.Errorf("--turns and --window must be positive, and --reply-bytes between 0 and %d", maxPayload/2)
	}
	const maxTurn = 20_000 // a job has at most 100,000 events
	taken := 0
	for _, turn := range o.turns {
		if o.before(turn) <= taken || o.before(turn)+o.window > maxTurn {
			return fmt.Errorf("the %d turns around turn %d must lie between turns %d and %d: change --turns or --window", o.window, turn, taken+2, maxTurn)
		}
		taken = o.before(turn) + o.window
	}
	return nil
}

func measureChats(ctx context.Context, o *chatOptions, out io.Writer) (err error) {
	if err := o.check(); err != nil {
		return err
	}
	c := comparison[*chatSystem]{comparisonOptions: &o.comparisonOptions}
	defer func() { err = errors.Join(err, c.close()) }()
	if err := c.startAll(ctx, map[string]startFunc[*chatSystem]{"go": o.startGo, "python": o.startPython}); err != nil {
		return err
	}
	cpu, busy := newTable("CPU time of the node per turn, ms"), newTable("The same without the node's idle use, ms")
	traffic, took := newTable("Bytes between worker and node per turn, kB"), newTable("Time from a signal to the next suspension, ms")
	for round := range o.rounds {
		err := c.inTurn(ctx, round+1, "a chat", func(ctx context.Context, s *chatSystem) error {
			idle, err := s.idleShare(ctx)
			if err != nil {
				return err
			}
			return s.chat(ctx, o, func(turn int, cost chatCost) {
				row, turns := fmt.Sprintf("turn %d", turn), float64(o.window)
				cpu.add(row, s.label, cost.cpuMs/turns)
				busy.add(row, s.label, (cost.cpuMs-idle*cost.ms)/turns)
				traffic.add(row, s.label, float64(cost.bytes)/1000/turns)
				took.add(row, s.label, cost.ms/turns)
			})
		})
		if err != nil {
			return err
		}
	}
	return c.print(out, cpu, busy, traffic, took)
}

// chatCost is what some work has cost the node and the network, and how long it took.
type chatCost struct {
	cpuMs, ms float64
	bytes     int64
}

func (s *chatSystem) costOf(ctx context.Context, do func() error) (chatCost, error) {
	cpuSeconds := func() (float64, error) {
		return gauge(ctx, "http://"+s.node().HTTPAddr+"/metrics", "process_cpu_seconds_total")
	}
	before, err := cpuSeconds()
	if err != nil {
		return chatCost{}, err
	}
	began, bytes := time.Now(), s.relay.bytes.Load()
	if err := do(); err != nil {
		return chatCost{}, err
	}
	cost := chatCost{ms: millisSince(began), bytes: s.relay.bytes.Load() - bytes}
	after, err := cpuSeconds()
	cost.cpuMs = 1000 * (after - before)
	return cost, err
}

// idleShare returns the share of a core that the node uses without a turn. A late turn takes longer,
// because the handler replays the earlier ones, so more of this falls into it.
func (s *chatSystem) idleShare(ctx context.Context) (float64, error) {
	cost, err := s.costOf(ctx, func() error {
		time.Sleep(3 * time.Second)
		return nil
	})
	return cost.cpuMs / cost.ms, err
}

// chat runs one job, and reports the cost of each window of turns.
func (s *chatSystem) chat(ctx context.Context, o *chatOptions, report func(turn int, cost chatCost)) error {
	last := o.before(slices.Max(o.turns)) + o.window + 1
	job, err := work.Submit(ctx, s.nodes.Client, chatKind, last)
	if err != nil {
		return err
	}
	c := &conversation{chatSystem: s, id: job.ID}
	for _, turn := range o.turns {
		// One single turn follows the others, so that the worker has read them.
		for _, through := range []int{o.before(turn) - 1, o.before(turn)} {
			if err := c.talk(ctx, through); err != nil {
				return err
			}
		}
		cost, err := s.costOf(ctx, func() error {
			for range o.window {
				if err := c.talk(ctx, c.turn+1); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		report(turn, cost)
	}
	if err := c.talk(ctx, last); err != nil {
		return err
	}
	_, err = work.Await[any](ctx, s.nodes.Client, job.ID)
	return err
}

// conversation is a chat that has taken a number of turns.
type conversation struct {
	*chatSystem
	id   string
	turn int
}

// talk sends the signals up to a turn, checks that each gets one reply, and waits until the job is
// suspended or finished.
func (c *conversation) talk(ctx context.Context, through int) error {
	for turn := c.turn + 1; turn <= through; turn++ {
		if err := work.Signal(ctx, c.nodes.Client, c.id, "message", turn); err != nil {
			return err
		}
	}
	for ; c.turn < through; c.turn++ {
		replied, err := c.nextReply(ctx)
		if err != nil {
			return err
		}
		if replied != c.turn+1 {
			return fmt.Errorf("turn %d has replied to message %d", c.turn+1, replied)
		}
	}
	return poll(ctx, func() (bool, error) {
		record, err := c.nodes.GetProcess(ctx, c.id)
		return record.Runs.Parked != nil || record.Status.State.Terminal(), err
	})
}
