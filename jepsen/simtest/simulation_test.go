// Go's race detector can crash inside a synctest bubble.

//go:build slow && !race

package simtest

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"testing/cryptotest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
)

var optionsFlag = flag.String("simulation.options", "", "the options of the run as JSON, from `jepsen simulate` (default an hour of all faults)")

// A build with the runtime overlay replaces these.
var (
	startScheduler func(seed uint64, collectEveryNs int64)
	setYields      = func(_, _, _ uint64) {}
)

func TestMain(m *testing.M) {
	// In simulated time, few goroutines are runnable at once, so more threads would mostly spin.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	debug.SetGCPercent(400)
	os.Exit(paralleltest.Main(m))
}

// TestRun is also the process of each run of `jepsen simulate`, because only a test can have a bubble.
func TestRun(t *testing.T) {
	options := Options{Seed: 1 + rand.Uint64N(1e9), Duration: time.Hour}
	host := Host{DataDir: t.TempDir(), SetYields: setYields}
	var err error
	if *optionsFlag == "" {
		options.Dir, err = os.MkdirTemp(traceDir, "simulation-")
		host.Progress = watchClock(t)
	} else {
		err = json.Unmarshal([]byte(*optionsFlag), &options)
		host.Progress = func(at time.Duration) { fmt.Println(at) }
	}
	mustSucceed(t, err)
	// A panic in a node would discard the test's log.
	fmt.Println("seed", options.Seed, "in", options.Dir)
	if startScheduler != nil {
		makeRepeatable(t, options.Seed, &host)
	}
	var result Result
	simtime.Test(t, func(*testing.T) { result, err = Run(options, host) })
	mustSucceed(t, err)
	text, err := json.Marshal(result)
	mustSucceed(t, err)
	mustSucceed(t, os.WriteFile(filepath.Join(options.Dir, ResultFile), text, 0o640))

	trace, err := ReadTrace(options.Dir, 0)
	mustSucceed(t, err)
	if len(trace.Violations) > 0 {
		t.Fatalf("the trace leads to a violation:\n%s", strings.Join(trace.Tail, "\n"))
	}
	if *optionsFlag == "" {
		checkCoverage(t, result.Counts)
		mustSucceed(t, os.RemoveAll(options.Dir))
	}
}

// watchClock panics with all stacks if simulated time stops. `jepsen simulate` watches from outside instead.
func watchClock(t *testing.T) (progress func(time.Duration)) {
	var advanced atomic.Bool
	go func() {
		for retry.Sleep(t.Context(), 3*time.Minute) {
			if !advanced.Swap(false) {
				debug.SetTraceback("all")
				panic("simulated time has stopped: look for a goroutine that spins, or waits for a sync.Mutex")
			}
		}
	}()
	return func(time.Duration) { advanced.Store(true) }
}

// makeRepeatable replaces what would differ between two processes.
func makeRepeatable(t *testing.T, seed uint64, host *Host) {
	// Paths occur in log lines and messages.
	t.Chdir(host.DataDir)
	host.DataDir = "/proc/self/cwd"
	booted := time.Now()
	bootclock.Now = func() time.Duration { return time.Since(booted) }
	cryptotest.SetGlobalRandom(t, seed)
	// A collection empties the pools, so the time of the last one must not be left to chance.
	debug.SetGCPercent(-1)
	runtime.GC()
	runtime.GC()
	startScheduler(seed, int64(time.Minute))
}

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// checkCoverage fails if a full run has not exercised what it is meant to.
func checkCoverage(t *testing.T, counts map[string]int) {
	least := map[string]int{
		"job": 900, "fault": 100, "recorded-call": 1000, "new-leader": 10, "fast-election": 1, "snapshot": 10, "snapshot-sent": 1,
		"job-expired": 100, "job-deleted-early": 50, "log-expired": 1, "step-rerun": 1,
		"workflow-completed": 10, "received-signal": 1, "received-child": 1, "received-sql": 1, "approval-race": 1, "budget-exhausted": 1,
	}
	for what, n := range least {
		if counts[what] < n {
			t.Errorf("the run had %d %s, want at least %d", counts[what], what, n)
		}
	}
}

// traceDir is read before TestMain replaces the temporary directory with one that it deletes.
var traceDir = os.TempDir()
