//go:build unix && slow

package scenarios

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/chaos"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// TestBreak runs each SDK's example under `holdfast break`. The tests of that command do so for Go.
func TestBreak(t *testing.T) {
	t.Parallel()
	shops := map[string]string{
		"python":     "../../examples/python/shop.py",
		"typescript": filepath.Join(os.Getenv("SCENARIO_TYPESCRIPT"), "build/examples/shop.js"),
	}
	for language, shop := range shops {
		command := languages()[language]
		if command == nil {
			continue
		}
		program, err := exec.LookPath(command[0])
		check(t, err)
		t.Run(language+" is correct", func(t *testing.T) {
			page := wantFaults(t, nil, "--time", "10s", "--outage", "2s", "--", program, shop)
			if strings.Contains(page, "the worker does not report") {
				t.Error("the SDK does not report its handlers and steps")
			}
		})
		t.Run(language+" pays without a key", func(t *testing.T) {
			wantFaults(t, []string{"no-key", "paid-twice"}, "--time", "1s", "--faults", "kill-worker", "--", program, shop, "--plant", "no-key")
		})
	}
}

// wantFaults compares the checks that fail, and returns the report.
func wantFaults(t *testing.T, want []string, args ...string) string {
	t.Parallel()
	paralleltest.Await(t)
	var stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), holdfastBinary(t), append([]string{"break", "--output", "json", "--dir", t.TempDir(), "--jobs", "../../examples/worker/jobs.jsonl"}, args...)...)
	command.Stderr = &stderr
	stdout, _ := command.Output() // the verdict says more than the exit code
	var verdict chaos.Verdict
	if err := json.Unmarshal(stdout, &verdict); err != nil {
		t.Fatalf("%v: %s%s", err, stdout, &stderr)
	}
	t.Log("seed", verdict.Seed)
	var got []string
	for _, finding := range verdict.Findings {
		if finding.Level == chaos.LevelFault {
			got = append(got, string(finding.Check))
		}
	}
	slices.Sort(got)
	if !slices.Equal(slices.Compact(got), want) || verdict.Faults == 0 {
		t.Fatalf("want the faults %v: %s%s", want, stdout, &stderr)
	}
	page, err := os.ReadFile(verdict.Report)
	check(t, err)
	return string(page)
}
