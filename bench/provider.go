package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/holdfast-registry/holdfast/internal/testkit/providertest"
	"github.com/holdfast-registry/holdfast/work"
)

// A prompt has from 500 to 4,500 tokens.
const leastTokens, meanTokens = 500, 2500

type providerLoad struct {
	agents, calls, windows int
	window                 time.Duration
}

func providerCommand() *cobra.Command {
	var dirs []string
	var l providerLoad
	cmd := &cobra.Command{
		Use:   "provider",
		Short: "Measure how much of a provider's token rate agents use",
		Long: `Runs agents on a cluster of three nodes. Their steps call a mock provider over HTTP, with exact
estimates, under a unit rate that equals the provider's. The mock responds with 429 beyond its
rate, and allows one second of skew. The command prints the 429s and the share of the rate
that was used.`,
		Example: "  go run . provider\n  go run . provider --agents 10000 --calls 1",
		Args:    cobra.NoArgs,
	}
	flags := cmd.Flags()
	flags.StringSliceVar(&dirs, "disks", []string{os.TempDir()}, "`directories` for the nodes' data")
	flags.IntVar(&l.agents, "agents", 1000, "`number` of jobs")
	flags.IntVar(&l.calls, "calls", 3, "`number` of calls that each job makes in turn")
	flags.IntVar(&l.windows, "windows", 12, "`number` of windows for which the calls have tokens")
	flags.DurationVar(&l.window, "window", 5*time.Second, "the window of the rate")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		if l.agents < 1 || l.calls < 1 || l.windows < 2 || l.agents*l.calls < 10*l.windows || l.window <= providertest.Skew {
			return errors.New("the load needs at least two windows of more than 1s, and ten calls for each")
		}
		dir, d, remove, err := makeDirs(dirs)
		defer remove()
		if err != nil {
			return err
		}
		started, err := startHoldfastJobs(cmd.Context(), dir, d)
		if started != nil {
			defer func() { err = errors.Join(err, started.Close()) }()
		}
		if err != nil {
			return err
		}
		return l.measure(cmd.Context(), started.(*holdfastJobs), cmd.OutOrStdout())
	}
	return cmd
}

func (l providerLoad) measure(ctx context.Context, h *holdfastJobs, out io.Writer) (err error) {
	var total uint64
	err = h.submitMany(ctx, l.agents, func() work.Submission {
		prompts := make([]uint64, l.calls)
		for i := range prompts {
			prompts[i] = leastTokens + rand.Uint64N(2*(meanTokens-leastTokens))
			total += prompts[i]
		}
		return work.Submission{Kind: "agent", Input: prompts}
	})
	if err != nil {
		return err
	}
	// Each window may leave less than one prompt unused, and that must not start a further one.
	provider := &providertest.Provider{Tokens: total/uint64(l.windows) + 2*meanTokens, Window: l.window}
	if err := h.limitSteps(ctx, 1e6, provider.Tokens, l.window); err != nil {
		return err
	}
	server := httptest.NewServer(provider)
	defer server.Close()
	w := work.NewWorker(h.client, work.WithConcurrency(1000), work.WithLogger(errorsOnly))
	work.Handle(w, "agent", func(ctx context.Context, run *work.Run, prompts []uint64) (any, error) {
		for i, tokens := range prompts {
			_, err := work.Do(ctx, run, strconv.Itoa(i), func(ctx context.Context) (any, error) {
				return nil, providertest.Call(ctx, server.Client(), server.URL, tokens)
			}, work.StepLimitKeys(stepKey), work.StepEstimate(work.Units{stepUnit: tokens}))
			if err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	stop := startWorker(ctx, w)
	defer func() { err = errors.Join(err, stop()) }()
	var served, rejected int
	err = poll(ctx, func() (bool, error) {
		served, rejected = provider.Counts()
		return served >= l.agents*l.calls, nil
	})
	fmt.Fprintf(out, "%d agents, %d tokens per %v: %d calls served, %d rejected with 429, %.1f %% of the rate used\n",
		l.agents, provider.Tokens, l.window, served, rejected, 100*provider.Utilization())
	return err
}
