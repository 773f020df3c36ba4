//go:build slow

package loadgen_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/app/loadgen"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/memory"
)

// closedLoop runs a closed loop on a new registry. A busy machine can stall for a whole short run, so
// the duration doubles until at least two calls fall into it.
func closedLoop(t *testing.T, open func() registry.Registry, config loadgen.Config) loadgen.Result {
	t.Helper()
	for config.Time = 50 * time.Millisecond; config.Time < nodetest.Patience; config.Time *= 2 {
		result, err := loadgen.Run(t.Context(), open(), config)
		if err != nil {
			t.Fatal(err)
		}
		if result.Ops+result.Errors >= 2 {
			return result
		}
	}
	t.Fatal("no calls were counted")
	return loadgen.Result{}
}

func TestEveryWorkloadRuns(t *testing.T) {
	for _, workload := range loadgen.Workloads() {
		t.Run(workload, func(t *testing.T) {
			open := func() registry.Registry { return memory.New() }
			result := closedLoop(t, open, loadgen.Config{Workload: workload, Callers: 3, PayloadBytes: 256, Prefix: "b"})
			if result.Errors != 0 || result.Ops == 0 || result.LatencyMs.Max <= 0 || result.LatencyMs.P50 > result.LatencyMs.Max {
				t.Fatalf("%+v", result)
			}
			if (workload == "lifecycle") != (result.Lifecycles > 0) {
				t.Fatalf("%d life cycles in %s", result.Lifecycles, workload)
			}
			if workload == "lifecycle" && result.Ops != 6*result.Lifecycles {
				t.Fatalf("%d calls in %d life cycles, want six each", result.Ops, result.Lifecycles)
			}
		})
	}
	if _, err := loadgen.Run(t.Context(), memory.New(), loadgen.Config{Workload: "nothing", Callers: 1}); err == nil {
		t.Error("an unknown workload ran")
	}
}

// failing refuses every n-th read.
type failing struct {
	*memory.Registry
	calls atomic.Uint64
}

func (f *failing) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if f.calls.Add(1)%2 == 0 {
		return registry.ProcessRecord{}, registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "no leader")
	}
	return f.Registry.GetProcess(ctx, id)
}

func TestErrorsAreCountedByCodeAndNotAsAnswers(t *testing.T) {
	open := func() registry.Registry { return &failing{Registry: memory.New()} }
	result := closedLoop(t, open, loadgen.Config{Workload: "read", Callers: 1, Prefix: "b"})
	if result.Errors == 0 || result.ErrorCodes["NoLeader"] != result.Errors || result.Ops > result.Errors+1 {
		t.Fatalf("%+v", result)
	}
}

// stalling stands still once.
type stalling struct {
	*memory.Registry
	once atomic.Bool
}

const stall = 200 * time.Millisecond

func (s *stalling) GetProcess(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if s.once.CompareAndSwap(false, true) {
		timer := time.NewTimer(stall)
		defer timer.Stop()
		<-timer.C
	}
	return s.Registry.GetProcess(ctx, id)
}

func TestAnOpenLoopCountsAStallInEveryCallThatItDelayed(t *testing.T) {
	result, err := loadgen.Run(t.Context(), &stalling{Registry: memory.New()}, loadgen.Config{
		Workload: "read", Callers: 1, Time: 2 * stall, Rate: 1000, Prefix: "b",
	})
	if err != nil {
		t.Fatal(err)
	}
	// One call in 400 stood still, but about half of them were due meanwhile.
	if result.LatencyMs.P50 < 1 && result.LatencyMs.P90 < float64(stall.Milliseconds())/4 {
		t.Fatalf("the stall hides behind one call: %+v", result.LatencyMs)
	}
}
