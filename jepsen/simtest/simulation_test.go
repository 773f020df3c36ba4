// Go's race detector can crash inside a synctest bubble.

//go:build slow && !race

package simtest

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

var (
	seedFlag     = flag.Uint64("simulation.seed", 0, "seed of the first run (default random)")
	runsFlag     = flag.Int("simulation.runs", 1, "number of runs, with consecutive seeds")
	durationFlag = flag.Duration("simulation.duration", time.Hour, "simulated time of each run")
	faultsFlag   = flag.String("simulation.faults", "", "comma-separated names of the faults to inject (default all)")
)

func TestMain(m *testing.M) {
	// In simulated time, few goroutines are runnable at once, so more threads would mostly spin.
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1)
	}
	debug.SetGCPercent(400)
	os.Exit(paralleltest.Main(m))
}

func TestRun(t *testing.T) {
	options := Options{Seed: *seedFlag, Duration: *durationFlag, Faults: strings.FieldsFunc(*faultsFlag, func(r rune) bool { return r == ',' })}
	if options.Seed == 0 {
		options.Seed = 1 + rand.Uint64N(1e9)
	}
	total := make(map[string]int)
	for range *runsFlag {
		// A panic in a node would discard the test's log.
		fmt.Println("seed", options.Seed)
		result := Run(t, options)
		for what, n := range result.Counts {
			total[what] += n
		}
		t.Logf("seed %d: %d jobs, %d faults", options.Seed, result.Counts["jobs"], result.Counts["faults"])
		if len(result.Violations) > 0 {
			t.Errorf("seed %d: VIOLATION: %s\n%s", options.Seed, strings.Join(result.Violations, "\n"), saveTrace(t, result.Trace))
		} else if options.Duration >= time.Hour && len(options.Faults) == 0 {
			checkCoverage(t, result.Counts)
		}
		options.Seed++
	}
	for _, what := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%7d %s", total[what], what)
	}
}

// checkCoverage fails if a full run has not exercised what it is meant to.
func checkCoverage(t *testing.T, counts map[string]int) {
	least := map[string]int{
		"jobs": 900, "faults": 100, "recorded calls": 1000, "leader changes": 10, "snapshots": 10, "snapshot transfers": 1,
		"jobs deleted by retention": 100, "steps resumed under another lease": 1,
	}
	for what, n := range least {
		if counts[what] < n {
			t.Errorf("the run had %d %s, want at least %d", counts[what], what, n)
		}
	}
}

// saveTrace writes a trace to a file that outlives the test. It returns the path, and the lines that
// led to the first violation.
func saveTrace(t *testing.T, trace string) string {
	file, err := os.CreateTemp(traceDir, "simulation-*.log")
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if _, err := file.WriteString(trace); err != nil {
		t.Fatal(err)
	}
	before, _, _ := strings.Cut(trace, "VIOLATION")
	lines := strings.Split(before, "\n")
	return fmt.Sprintf("the trace is in %s, and ends:\n%s", file.Name(), strings.Join(lines[max(0, len(lines)-40):], "\n"))
}

// traceDir is read before TestMain replaces the temporary directory with one that it deletes.
var traceDir = os.TempDir()
