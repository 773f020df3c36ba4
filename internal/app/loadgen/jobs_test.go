//go:build slow

package loadgen_test

import (
	"context"
	"flag"
	"os"
	"runtime/pprof"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/work"
)

var workProfile = flag.String("workprofile", "", "write a processor profile of BenchmarkJobs, without its submits, to this file")

// BenchmarkJobs has three nodes and a worker with 1,000 handlers in one process, for one profile.
func BenchmarkJobs(b *testing.B) {
	must := func(err error) {
		if err != nil {
			b.Fatal(err)
		}
	}
	c, err := client.Dial(nodetest.Start(b, 3, nil).Addrs())
	must(err)
	defer c.Close()
	_, err = work.SubmitAll(b.Context(), c, slices.Repeat([]work.Submission{{Kind: "job", Input: 1}}, b.N))
	must(err)
	if *workProfile != "" {
		file, err := os.Create(*workProfile)
		must(err)
		defer file.Close()
		must(pprof.StartCPUProfile(file))
		defer pprof.StopCPUProfile()
	}
	ctx, stop := context.WithCancel(b.Context())
	defer stop()
	var ran atomic.Int64
	w := work.NewWorker(c, work.WithConcurrency(1000))
	work.Handle(w, "job", func(_ context.Context, _ *work.Run, in int) (int, error) {
		if ran.Add(1) == int64(b.N) {
			stop() // Run returns when all ends are stored
		}
		return in, nil
	})
	b.ReportAllocs()
	b.ResetTimer()
	must(w.Run(ctx))
	b.StopTimer()
}
