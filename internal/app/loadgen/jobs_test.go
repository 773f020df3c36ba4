//go:build unix && slow

package loadgen_test

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/embedded"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

// These benchmarks have three nodes and a worker in one process, so that one profile shows them all.

var workProfile = flag.String("workprofile", "", "write a CPU profile of a benchmark, without its setup, to this file")

func must(b *testing.B, err error) {
	if err != nil {
		b.Fatal(err)
	}
}

func dialCluster(b *testing.B) *client.Client {
	c, err := client.Dial(nodetest.Start(b, 3, nil).Addrs())
	must(b, err)
	b.Cleanup(func() { _ = c.Close() })
	return c
}

// measure times and profiles run, and reports the CPU time of each operation.
func measure(b *testing.B, run func()) {
	if *workProfile != "" {
		file, err := os.Create(*workProfile)
		must(b, err)
		defer file.Close()
		must(b, pprof.StartCPUProfile(file))
		defer pprof.StopCPUProfile()
	}
	b.ReportAllocs()
	b.ResetTimer()
	before := cpuSeconds(b)
	run()
	b.StopTimer()
	b.ReportMetric((cpuSeconds(b)-before)*1e6/float64(b.N), "cpu-µs/op")
}

// BenchmarkJobs runs a backlog of empty jobs.
func BenchmarkJobs(b *testing.B) {
	for _, handlers := range []int{10, 100, 1000} {
		b.Run(fmt.Sprint("handlers=", handlers), func(b *testing.B) {
			c := dialCluster(b)
			_, err := work.SubmitAll(b.Context(), c, slices.Repeat([]work.Submission{{Kind: "job", Input: 1}}, b.N))
			must(b, err)
			ctx, stop := context.WithCancel(b.Context())
			defer stop()
			var ran atomic.Int64
			w := work.NewWorker(c, work.WithConcurrency(handlers))
			work.Handle(w, "job", func(_ context.Context, _ *work.Run, in int) (int, error) {
				if ran.Add(1) == int64(b.N) {
					stop() // Run returns when all results are stored
				}
				return in, nil
			})
			measure(b, func() { must(b, w.Run(ctx)) })
		})
	}
}

// BenchmarkSubmitAll submits jobs in lists of a thousand.
func BenchmarkSubmitAll(b *testing.B) {
	c := dialCluster(b)
	submissions := slices.Repeat([]work.Submission{{Kind: "job", Input: 1}}, b.N)
	measure(b, func() {
		for list := range slices.Chunk(submissions, 1000) {
			_, err := work.SubmitAll(b.Context(), c, list)
			must(b, err)
		}
	})
}

// BenchmarkRuns has callers that each submit a job with steps, and await its result.
func BenchmarkRuns(b *testing.B) {
	benchmarkRuns(b, dialCluster)
}

// BenchmarkEmbedded is BenchmarkRuns on one embedded node.
func BenchmarkEmbedded(b *testing.B) {
	benchmarkRuns(b, func(b *testing.B) *client.Client {
		node, err := embedded.Start(b.Context(), embedded.Config{DataDir: b.TempDir(), Logger: slog.New(slog.DiscardHandler)})
		must(b, err)
		b.Cleanup(func() { _ = node.Close() })
		must(b, node.Ready(b.Context()))
		return node.Client()
	})
}

func benchmarkRuns(b *testing.B, dial func(*testing.B) *client.Client) {
	for _, c := range []struct{ callers, steps, version int }{{1, 0, 0}, {1, 10, 0}, {64, 3, 0}, {64, 3, 1}, {512, 3, 0}, {512, 3, 1}} {
		b.Run(fmt.Sprintf("callers=%d/steps=%d/version=%d", c.callers, c.steps, c.version), func(b *testing.B) {
			var options []work.HandlerOption
			if c.version > 0 {
				options = append(options, work.HandlerVersion(c.version))
			}
			cluster := dial(b)
			w := work.NewWorker(cluster, work.WithConcurrency(max(c.callers, work.DefaultConcurrency)))
			work.HandleWith(w, "run", func(ctx context.Context, run *work.Run, steps int) (n int, err error) {
				for i := 0; i < steps && err == nil; i++ {
					n, err = work.Do(ctx, run, fmt.Sprint("step", i), func(context.Context) (int, error) { return n + 1, nil })
				}
				return n, err
			}, options...)
			ctx, stop := context.WithCancel(b.Context())
			var worker sync.WaitGroup
			defer worker.Wait()
			defer stop()
			worker.Go(func() { _ = w.Run(ctx) })
			call := func() {
				job, err := work.Submit(ctx, cluster, "run", c.steps)
				n := 0
				if err == nil {
					n, err = work.Await[int](ctx, cluster, job.ID)
				}
				if err != nil || n != c.steps {
					b.Errorf("the result is %d: %v", n, err)
				}
			}
			call()
			measure(b, func() {
				var calls atomic.Int64
				var callers sync.WaitGroup
				for range c.callers {
					callers.Go(func() {
						for calls.Add(1) <= int64(b.N) && !b.Failed() {
							call()
						}
					})
				}
				callers.Wait()
			})
		})
	}
}
