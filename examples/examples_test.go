//go:build unix && slow

// Package examples_test builds the examples and runs each as a process of its
// own against a real cluster.
package examples_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
)

// story is what an example is to say, in this order.
type story struct {
	example string
	lines   []string
}

var stories = []story{
	{"fenced-resource", []string{
		`store: accepted "draft of a" under fencing token 1`,
		"main: worker a is paused",
		"under fencing token 2",
		`store: rejected "stale write of a": fencing token 1 is stale: the current token is 2`,
		"worker a: was rejected",
		`store: accepted "report of b" under fencing token 2`,
		`store: rejected "stale write of a": fencing token 1 is smaller than 2`,
		`main: the store holds "report of b"`,
	}},
	{"agent", []string{
		"caller: submitted research-",
		`tool: fetch "fleet-report.txt" returned 5000`,
		"You asked: “Should our city switch to electric buses?”",
		"• An electric bus costs €0.41 per km",
		"until the depot can charge at midday.",
		"caller: the answer was approved and published, and the mock model billed 2 calls",
	}},
	{"provider", []string{"submitted 30 jobs under a limit of 5", "the provider rejected no call"}},
	{"worker", []string{
		"main: submitted 10 emails",
		": sends email-",
		"main: killed worker-",
		"attempt 2",
		" was started by worker-",
		"main: all 10 emails were sent and completed, each once",
	}},
}

// binaries is the folder with the compiled examples.
var binaries string

func TestMain(m *testing.M) {
	os.Exit(func() int {
		dir, err := os.MkdirTemp("", "holdfast-examples-")
		if err == nil {
			defer os.RemoveAll(dir)
			binaries = dir
			command := exec.Command("go", "build", "-o", dir+string(filepath.Separator), "./...", "../cmd/holdfast")
			command.Stdout, command.Stderr = os.Stderr, os.Stderr
			err = command.Run()
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
		return paralleltest.Main(m)
	}())
}

// limit is far more than any example takes.
const limit = 90 * time.Second

// TestEveryExampleTellsItsStory runs each example on a cluster of its own, so that
// fencing tokens are known.
func TestEveryExampleTellsItsStory(t *testing.T) {
	t.Parallel()
	for _, s := range stories {
		t.Run(s.example, func(t *testing.T) {
			t.Parallel()
			cluster := nodetest.Start(t, 3, nil)
			output, code := run(t, filepath.Join(binaries, s.example), "--addrs", strings.Join(cluster.Addrs(), ","))
			if code != 0 {
				t.Fatalf("exit code %d:\n%s", code, output)
			}
			rest := output
			for _, line := range s.lines {
				_, after, found := strings.Cut(rest, line)
				if !found {
					t.Fatalf("%q is missing, or not in its place:\n%s", line, output)
				}
				rest = after
			}
		})
	}
}

// TestTheFirstProgram runs email twice: the second time the job is done already.
func TestTheFirstProgram(t *testing.T) {
	t.Parallel()
	addrs := "HOLDFAST_ADDRS=" + strings.Join(nodetest.Start(t, 3, nil).Addrs(), ",")
	for range 2 {
		if output, code := run(t, "env", addrs, filepath.Join(binaries, "email")); code != 0 || output != "r-ann@example.com <nil>\n" {
			t.Errorf("exit code %d, wrote %q", code, output)
		}
	}
}

func TestExamples_PassTheDeployCheck(t *testing.T) {
	t.Parallel()
	addrs := strings.Join(nodetest.Start(t, 1, nil).Addrs(), ",")
	for command, kinds := range map[string][]string{
		"agent":         {"research", "research-tool"},
		"email":         {"email"},
		"embedded":      {"report"},
		"go":            {"order", "ship"}, // the tutorial
		"order-worker":  {"order"},
		"provider":      {"summary"},
		"worker":        {"email"},
		"worker --shop": {"invoice", "receipt", "report"},
	} {
		t.Run(command, func(t *testing.T) {
			args := []string{"job", "check", "--addrs", addrs}
			for _, kind := range kinds {
				args = append(args, "--kind", kind)
			}
			worker := strings.Fields(command)
			args = append(args, "--", filepath.Join(binaries, worker[0]))
			args = append(args, worker[1:]...)
			if output, code := run(t, filepath.Join(binaries, "holdfast"), args...); code != 0 {
				t.Errorf("exit code %d:\n%s", code, output)
			}
		})
	}
}

// TestACarelessPaymentIsFound: payment has the same test for a handler that is right.
func TestACarelessPaymentIsFound(t *testing.T) {
	t.Parallel()
	output, code := run(t, "env", "CARELESS=1", "go", "test", "./payment")
	if code != 1 || !strings.Contains(output, "before_the_result_of_order-1_was_stored") || !strings.Contains(output, ": 2 payments") {
		t.Errorf("exit code %d:\n%s", code, output)
	}
}

// TestEveryExampleIsTried keeps the list of stories complete.
func TestEveryExampleIsTried(t *testing.T) {
	tried := map[string]bool{"email": true, "embedded": true, "guides": true, "payment": true, "tutorial": true} // by tests of their own
	tried["python"], tried["typescript"] = true, true                                                            // by sdk/check
	// TestDocs_ShellBlocksRun in internal/app/cli runs this one, in the quickstart.
	tried["order-worker"] = true
	// internal/app/cli/chaos_locks_test.go runs this one under faults.
	tried["shards"] = true
	for _, s := range stories {
		tried[s.example] = true
	}
	entries, err := os.ReadDir(".")
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		if entry.IsDir() && !tried[entry.Name()] {
			t.Errorf("examples/%s is not run by any test", entry.Name())
		}
	}
}

// TestExamplesFailWithoutACluster shows that an example which could not tell
// its story says so.
func TestExamplesFailWithoutACluster(t *testing.T) {
	t.Parallel()
	addr := nodetest.FreeAddrs(t, 1)[0]
	for _, s := range stories {
		t.Run(s.example, func(t *testing.T) {
			t.Parallel()
			output, code := run(t, filepath.Join(binaries, s.example), "--addrs", addr)
			if code != 1 || !strings.Contains(output, addr) {
				t.Errorf("exit code %d:\n%s", code, output)
			}
		})
	}
}

// run runs a program and returns all that it wrote, and its exit code.
func run(t *testing.T, program string, args ...string) (output string, code int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	command := exec.CommandContext(ctx, program, args...)
	written, err := command.CombinedOutput()
	if err != nil && command.ProcessState == nil {
		t.Fatal(err)
	}
	return string(written), command.ProcessState.ExitCode()
}
