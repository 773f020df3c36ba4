//go:build unix && slow

package e2e_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/providertest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

const (
	agents = 1000
	// A prompt has from 500 to 4,500 tokens.
	leastTokens, meanTokens = 500, 2500
)

var providerKey = registry.LimitTarget{Key: "provider"}

// startForPermits starts a cluster, and returns once its storage format has permits.
func startForPermits(t *testing.T, nodes int, options ...client.Option) (*nodetest.Cluster, *client.Client) {
	cluster := nodetest.Start(t, nodes, nil)
	c, err := client.Dial(cluster.Addrs(), options...)
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	nodetest.Eventually(t, "the storage format has unit rates", func() error {
		// The window outlasts the test, because the leader writes a tick when something leaves it.
		return c.SetLimit(t.Context(), providerKey, tokenRate(registry.MaxAmount, time.Hour))
	})
	return cluster, c
}

func tokenRate(tokens uint64, per time.Duration) registry.Limit {
	return registry.Limit{UnitRates: &registry.UnitRates{Rates: []registry.UnitRate{{Unit: "tokens", Amount: tokens, PerMs: uint64(per.Milliseconds())}}}}
}

// runAgents runs agents that each make some calls with exact estimates, and waits for all of them.
func runAgents(ctx context.Context, t *testing.T, r work.Registry, calls int, call func(ctx context.Context, job string, tokens uint64) error) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	submissions := make([]work.Submission, agents)
	for i := range submissions {
		prompts := make([]uint64, calls)
		for n := range prompts {
			prompts[n] = leastTokens + random.Uint64N(2*(meanTokens-leastTokens))
		}
		submissions[i] = work.Submission{Kind: "agent", Input: prompts}
	}
	jobs, err := work.SubmitAll(ctx, r, submissions)
	noError(t, err)

	w := work.NewWorker(r, work.WithConcurrency(agents/4), work.WithLogger(slog.New(slog.DiscardHandler)))
	work.Handle(w, "agent", func(ctx context.Context, run *work.Run, prompts []uint64) (any, error) {
		for n, tokens := range prompts {
			_, err := work.Do(ctx, run, fmt.Sprint("call ", n), func(ctx context.Context) (any, error) {
				return nil, call(ctx, run.ID(), tokens)
			}, work.StepLimitKeys(providerKey.Key), work.StepEstimate(work.Units{"tokens": tokens}))
			if err != nil {
				return nil, err
			}
		}
		return nil, nil
	})
	ctx, stop := context.WithCancel(ctx)
	var running sync.WaitGroup
	defer running.Wait()
	defer stop()
	running.Go(func() { _ = w.Run(ctx) }) // a worker that fails leaves jobs unfinished
	for _, job := range jobs {
		_, err := work.Await[any](ctx, r, job.ID)
		noError(t, err)
	}
}

func TestUnitRate_AgentsGetNo429(t *testing.T) {
	t.Parallel()
	// asked has the time of each job's latest request for a permit, which precedes the grant.
	var asked sync.Map
	noteRequests := func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		if acquire, ok := request.(*pb.AcquirePermitsRequest); ok {
			asked.Store(acquire.ProcessId, time.Now())
		}
		return invoke(ctx, method, request, response, conn, options...)
	}
	_, c := startForPermits(t, 3, client.WithDialOptions(grpc.WithChainUnaryInterceptor(noteRequests)))
	// The agents need a little less than four windows.
	provider := &providertest.Provider{Tokens: agents * meanTokens * 27 / 100, Window: 5 * time.Second}
	noError(t, c.SetLimit(t.Context(), providerKey, tokenRate(provider.Tokens, provider.Window)))
	server := httptest.NewServer(provider)
	defer server.Close()

	ctx, cancel := context.WithTimeout(t.Context(), 3*nodetest.Patience)
	defer cancel()
	var stalled atomic.Bool
	runAgents(ctx, t, c, 1, func(ctx context.Context, job string, tokens uint64) error {
		err := providertest.Call(ctx, server.Client(), server.URL, tokens)
		if at, ok := asked.Load(job); ok && time.Since(at.(time.Time)) > providertest.Skew {
			stalled.Store(true)
		}
		return err
	})
	served, rejected := provider.Counts()
	t.Logf("%d calls served, %d rejected; %.0f%% of the rate was used", served, rejected, 100*provider.Utilization())
	if served < agents {
		t.Errorf("only %d agents were served", served)
	}
	// No limiter can help a request that a stalled machine delays by more than the provider allows.
	if rejected > 0 && !stalled.Load() {
		t.Errorf("%d calls got a 429, although none took longer than %v from its permit", rejected, providertest.Skew)
	}
}

// The time is simulated, so that the result does not depend on the speed of the machine.
func TestUnitRate_AgentsUseTheRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := memory.New()
		provider := &providertest.Provider{Tokens: 180_000, Window: time.Minute}
		noError(t, r.SetLimit(t.Context(), providerKey, tokenRate(provider.Tokens, provider.Window)))
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
		defer cancel()
		const calls = 2
		runAgents(ctx, t, r, calls, func(_ context.Context, _ string, tokens uint64) error {
			if !provider.Admit(tokens) {
				return providertest.ErrRateLimited
			}
			time.Sleep(time.Duration(tokens) * time.Millisecond)
			return nil
		})
		served, rejected := provider.Counts()
		used := provider.Utilization()
		t.Logf("%.1f%% of the rate was used", 100*used)
		if served != agents*calls || rejected > 0 || used < 0.9 {
			t.Errorf("%d calls were served and %d got a 429; %.1f%% of the rate was used, want 90%%", served, rejected, 100*used)
		}
	})
}
