//go:build unix

package loadgen_test

import (
	"syscall"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
)

func BenchmarkCluster(b *testing.B) {
	for _, workload := range loadgen.Workloads() {
		b.Run(workload, func(b *testing.B) {
			cluster := nodetest.Start(b, 3, nil)
			c, err := client.Dial(cluster.Addrs())
			if err != nil {
				b.Fatal(err)
			}
			defer c.Close()
			before := cpuSeconds(b)
			result, err := loadgen.Run(b.Context(), c, loadgen.Config{
				Workload: workload, Callers: 64, Time: 4 * time.Second, PayloadBytes: 256, Prefix: "b",
			})
			if err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(result.OpsPerSecond, "calls/s")
			b.ReportMetric(result.LatencyMs.P99, "p99-ms")
			b.ReportMetric(float64(result.Errors), "errors")
			// What the three nodes and the load take together, which other work
			// on the machine disturbs less than the speed. There is no warm-up
			// in these runs, so that all calls are counted.
			b.ReportMetric((cpuSeconds(b)-before)*1e6/float64(result.Ops), "cpu-us/call")
		})
	}
}

// cpuSeconds is the processor time that this process has taken so far.
func cpuSeconds(b *testing.B) float64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}
