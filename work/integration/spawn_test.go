//go:build slow

package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/stats"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// traffic counts what a client sends and receives.
type traffic struct{ requests, bytes atomic.Int64 }

func (*traffic) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context   { return ctx }
func (*traffic) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }
func (*traffic) HandleConn(context.Context, stats.ConnStats)                       {}

func (t *traffic) HandleRPC(_ context.Context, event stats.RPCStats) {
	switch event := event.(type) {
	case *stats.OutPayload:
		t.requests.Add(1)
		t.bytes.Add(int64(event.Length))
	case *stats.InPayload:
		t.bytes.Add(int64(event.Length))
	}
}

// fanOutCluster is a node with a worker for parents, whose traffic is counted.
type fanOutCluster struct {
	testing.TB
	c       *client.Client
	parents traffic
}

func newFanOutCluster(t testing.TB) *fanOutCluster {
	nodes, f := nodetest.Start(t, 1, nil), &fanOutCluster{TB: t}
	connect := func(opts ...grpc.DialOption) *client.Client {
		c, err := client.Dial(nodes.Addrs(), client.WithRetryTimeout(nodetest.Patience), client.WithDialOptions(opts...))
		f.must(err)
		t.Cleanup(func() { c.Close() })
		return c
	}
	f.c = connect()
	// Without a free slot a parent does not poll for its children, so its traffic does not depend on time.
	f.start(connect(grpc.WithStatsHandler(&f.parents)), 1, func(w *work.Worker) {
		work.Handle(w, "parent", func(ctx context.Context, run *work.Run, n int) ([]int, error) {
			futures := make([]*work.Future[int], n)
			for i := range futures {
				futures[i] = work.Spawn[int](ctx, run, fmt.Sprint(i), "child", i)
			}
			return work.All(ctx, futures...)
		})
	})
	f.start(f.c, 200, func(w *work.Worker) {
		work.Handle(w, "child", func(_ context.Context, _ *work.Run, i int) (int, error) { return i, nil })
	})
	return f
}

func (f *fanOutCluster) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

func (f *fanOutCluster) start(c *client.Client, slots int, setup func(*work.Worker)) {
	w := work.NewWorker(c, work.WithConcurrency(slots), work.WithLeaseTTL(5*time.Minute), work.WithSweepInterval(time.Hour), work.WithLogger(slog.New(slog.DiscardHandler)))
	setup(w)
	var running sync.WaitGroup
	running.Go(func() { _ = w.Run(f.Context()) })
	f.Cleanup(running.Wait)
}

// fanOut runs a parent of n children, and returns the traffic of its worker.
func (f *fanOutCluster) fanOut(n int) (requests, bytes int64) {
	job, err := work.Submit(f.Context(), f.c, "parent", n, work.Attempts(1))
	f.must(err)
	results, err := work.Await[[]int](f.Context(), f.c, job.ID)
	f.must(err)
	for i := range n {
		if results[i] != i {
			f.Fatalf("result %d is %d", i, results[i])
		}
	}
	job, err = work.AwaitTree(f.Context(), f.c, job.ID)
	f.must(err)
	if job.Runs.Attempts > 3 || *job.Descendants != (registry.TreeCounts{Completed: uint64(n)}) {
		f.Errorf("a parent of %d children started %d times, and has the descendants %+v", n, job.Runs.Attempts, job.Descendants)
	}
	return f.parents.requests.Swap(0), f.parents.bytes.Swap(0)
}

func TestFanOut_CostIsLinear(t *testing.T) {
	f := newFanOutCluster(t)
	_, few := f.fanOut(1000)
	requests, many := f.fanOut(10_000)
	t.Logf("1,000 children: %d bytes; 10,000 children: %d bytes in %d requests", few, many, requests)
	// A parent whose children finish before it waits reads them once, and any other parent twice.
	if many > 2*10*few || requests > 10_000/10 {
		t.Error("the cost of a child grows with their number, or children are not batched")
	}
}

func BenchmarkFanOut(b *testing.B) {
	for _, n := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint("children=", n), func(b *testing.B) {
			f, total := newFanOutCluster(b), int64(0)
			for b.Loop() {
				_, bytes := f.fanOut(n)
				total += bytes
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*n), "ns/child")
			b.ReportMetric(float64(total)/float64(b.N*n), "wire-B/child")
		})
	}
}

// The IDs of these children do not fit into one request.
func TestAwaitChildren_WaitsForMoreThanASuspensionCanName(t *testing.T) {
	f := newFanOutCluster(t)
	ids := make([]string, registry.MaxRequestBytes/registry.MaxIDBytes+1)
	for i := range ids {
		ids[i] = fmt.Sprintf("%0*d", registry.MaxIDBytes, i)
	}
	_, err := work.Submit(t.Context(), f.c, "unhandled", nil, work.ID(ids[len(ids)-1]))
	check(t, err)
	startWorker(t, f.c, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		return work.AwaitChildren[any](ctx, run, ids...)
	})
	registerWork(t, f.c, "job", registry.Rerunnable, work.Attempts(1))
	awaitSuspension(t, f.c, "job")
}

func awaitSuspension(t *testing.T, c *client.Client, id string) {
	t.Helper()
	nodetest.Eventually(t, "the job is suspended", func() error {
		job, err := work.Status(t.Context(), c, id)
		if job.State.Terminal() {
			t.Fatalf("the job is %s: %+v", job.State, job.Runs.LastFailure)
		} else if job.Runs.Parked == nil {
			return errors.Join(err, errors.New("it is not"))
		}
		return nil
	})
}

func TestSpawn_WaitsForRoomInAFullState(t *testing.T) {
	f := newFullCluster(t)
	f.start(2, func(ctx context.Context, run *work.Run, input any) (any, error) {
		if run.Process().Parent != nil {
			return nil, f.step(ctx, run, "child", 0)
		}
		if err := f.step(ctx, run, "plan", 2); err != nil {
			return nil, err
		}
		return work.All(ctx, work.Spawn[any](ctx, run, "a", "email", strings.Repeat("x", testQuota/100)), work.Spawn[any](ctx, run, "b", "email", nil))
	})
	next(t, f.waiting, "a worker that waits for room")
	f.drain(func(registry.ProcessRecord) {})
}

func TestCleanup_WaitsForRoomInAFullState(t *testing.T) {
	f := newFullCluster(t)
	job := f.jobs[len(f.jobs)-1]
	for _, id := range f.jobs[len(f.jobs)-3:] {
		check(t, work.Cancel(t.Context(), f.c, id, ""))
	}
	prune := func() {
		_, err := f.c.PruneProcesses(t.Context(), 1<<62, registry.ProcessListFilter{Status: registry.StatusCancelled})
		check(t, err)
	}
	prune()
	registerWork(t, f.c, job, registry.Rerunnable, work.Priority(1), work.CleanupTimeout(time.Hour))
	var cleaned atomic.Bool
	f.start(1, func(ctx context.Context, run *work.Run, _ any) (any, error) {
		if run.ID() != job {
			return nil, work.Snooze(time.Hour)
		}
		_, err := work.OnSignal[any](ctx, run, "never").Await(ctx)
		if failed, ok := errors.AsType[*work.StepError](err); !ok || failed.Code != work.FailureInterrupted {
			return nil, err
		}
		for i := range 20 {
			if err := f.step(context.WithoutCancel(ctx), run, fmt.Sprint(i), 4); err != nil {
				return nil, err
			}
			cleaned.Store(i == 19)
		}
		return nil, err
	})
	awaitSuspension(t, f.c, job)
	check(t, work.Cancel(t.Context(), f.c, job, ""))
	next(t, f.waiting, "a worker that waits for room")
	for _, id := range f.jobs[:len(f.jobs)-3] {
		check(t, work.Cancel(t.Context(), f.c, id, ""))
	}
	prune()
	awaitState(t, f.c, job, registry.StateCancelled)
	if !cleaned.Load() {
		t.Error("the cleanup is incomplete")
	}
}
