//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// An application submits jobs and takes a lock through one client, and records what it is told.
type application struct {
	name   string
	client *client.Client

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup
	// slow makes the application write less often.
	slow atomic.Bool
	// attempts counts those of its worker.
	attempts atomic.Int64

	mu     sync.Mutex
	jobs   []acknowledgment
	tokens []uint64
	// clusters has the IDs of the clusters that have acknowledged a write.
	clusters []string
	// rejected is set once a call has reached another cluster than the client's.
	rejected bool
}

type acknowledgment struct {
	id string
	at time.Time
}

func addrsOf(nodes []*localcluster.Node) (addrs []string) {
	for _, node := range nodes {
		addrs = append(addrs, node.Addr)
	}
	return addrs
}

func dialNodes(t *testing.T, cluster *localcluster.Cluster, nodes []*localcluster.Node, options ...client.Option) *client.Client {
	c, err := client.Dial(addrsOf(nodes), append(options, cluster.Credentials())...)
	noError(t, err)
	t.Cleanup(func() { c.Close() })
	return c
}

func startApplication(t *testing.T, name string, submitters int, cluster *localcluster.Cluster, nodes ...*localcluster.Node) *application {
	ctx, cancel := context.WithCancel(t.Context())
	a := &application{name: name, ctx: ctx, cancel: cancel}
	a.client = dialNodes(t, cluster, nodes, client.WithLogger(slog.New(slog.NewTextHandler(a, nil))))
	t.Cleanup(a.stop)
	for submitter := range submitters {
		a.running.Go(func() {
			a.repeat(ctx, func(ctx context.Context, round int) error {
				return a.submit(ctx, fmt.Sprint(name, "-", submitter, "-", round))
			})
		})
	}
	a.running.Go(func() { a.repeat(ctx, a.takeLock) })
	return a
}

func (a *application) startWorker(kinds ...string) {
	w := work.NewWorker(a.client, work.WithLogger(slog.New(slog.DiscardHandler)))
	for _, kind := range kinds {
		work.Handle(w, kind, func(context.Context, *work.Run, string) (int64, error) { return a.attempts.Add(1), nil })
	}
	a.running.Go(func() { _ = w.Run(a.ctx) })
}

func (a *application) stop() {
	a.cancel()
	a.running.Wait()
}

// slowDown spares the machine while a test waits for the locks of a recovered cluster.
func (a *application) slowDown() { a.slow.Store(true) }

func (a *application) pause() time.Duration {
	if a.slow.Load() {
		return 50 * time.Millisecond
	}
	return 5 * time.Millisecond
}

// Write receives the client's log, which is the only sign of a rejection while the client has other addresses to try.
func (a *application) Write(line []byte) (int, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rejected = a.rejected || strings.Contains(string(line), "belongs to another cluster")
	return len(line), nil
}

// repeat calls write up to 200 times a second, and notes which cluster responds.
func (a *application) repeat(ctx context.Context, write func(ctx context.Context, round int) error) {
	for round := 0; retry.Sleep(ctx, a.pause()); round++ {
		var answer registry.AnswerInfo
		err := write(registry.WithAnswerInfo(ctx, &answer), round)
		a.mu.Lock()
		if err == nil && !slices.Contains(a.clusters, answer.ClusterID) {
			a.clusters = append(a.clusters, answer.ClusterID)
		}
		a.mu.Unlock()
	}
}

func (a *application) submit(ctx context.Context, id string) error {
	if _, err := work.Submit(ctx, a.client, a.name, "input", work.ID(id)); err != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.jobs = append(a.jobs, acknowledgment{id, time.Now()})
	return nil
}

// takeLock competes with the other applications, in either cluster.
func (a *application) takeLock(ctx context.Context, _ int) error {
	const lock = "ledger"
	claim, err := a.client.ClaimProcessLease(ctx, lock, registry.LeaseOwnerIdentity{OwnerID: a.name, IncarnationID: "1"}, 2000)
	if errors.Is(err, registry.ErrNotFound) {
		_, err = a.client.RegisterProcess(ctx, rules.LockRegistration(lock, ""))
	}
	if err != nil || claim.Acquired == nil {
		return err
	}
	a.mu.Lock()
	a.tokens = append(a.tokens, claim.Acquired.FencingToken)
	a.mu.Unlock()
	return a.client.CompleteProcessLease(ctx, registry.ProcessLeaseCompletion{ProcessID: lock, LeaseToken: claim.Acquired.LeaseToken})
}

// acknowledged returns the jobs that were acknowledged before a time, in that order.
func (a *application) acknowledged(before time.Time) []acknowledgment {
	a.mu.Lock()
	defer a.mu.Unlock()
	count, _ := slices.BinarySearchFunc(a.jobs, before, func(job acknowledgment, at time.Time) int { return job.at.Compare(at) })
	return slices.Clone(a.jobs[:count])
}

func (a *application) require(holds func(*application) bool) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !holds(a) {
		return fmt.Errorf("the client %q has submitted %d jobs, and has had %d grants", a.name, len(a.jobs), len(a.tokens))
	}
	return nil
}

// awaitProgress waits for more jobs and more grants.
func (a *application) awaitProgress(t *testing.T) {
	t.Helper()
	a.mu.Lock()
	jobs, tokens := len(a.jobs), len(a.tokens)
	a.mu.Unlock()
	nodetest.Eventually(t, a.name+" is served", func() error {
		return a.require(func(a *application) bool { return len(a.jobs) > jobs+20 && len(a.tokens) > tokens+5 })
	})
}
