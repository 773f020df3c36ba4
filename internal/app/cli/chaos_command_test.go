//go:build unix && slow

package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/chaos"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
)

const shopJobs = "../../../examples/worker/jobs.jsonl"

// runBreak runs the command as a process of its own, and returns the folder of its report.
func runBreak(t *testing.T, args ...string) (outcome, string) {
	t.Helper()
	dir := t.TempDir()
	var stdout, stderr bytes.Buffer
	command := exec.CommandContext(t.Context(), binary, append([]string{"break", "--dir", dir, "--junit", filepath.Join(dir, "junit.xml")}, args...)...)
	command.Env, command.Stdout, command.Stderr = append(os.Environ(), "SECRET=s", "NAMED=n"), &stdout, &stderr
	if err := command.Run(); command.ProcessState == nil {
		t.Fatal(err)
	}
	return outcome{command.ProcessState.ExitCode(), stdout.String(), stderr.String()}, dir
}

// wantFaults runs the command, and compares the checks that fail. JUnit and the page have them too.
func wantFaults(t *testing.T, want []string, args ...string) (report string) {
	t.Helper()
	paralleltest.Await(t)
	out, dir := runBreak(t, append([]string{"--output", "json"}, args...)...)
	var verdict chaos.Verdict
	if err := json.Unmarshal([]byte(out.stdout), &verdict); err != nil {
		t.Fatalf("%v: %+v", err, out)
	}
	t.Log("seed", verdict.Seed)
	var got []string
	for _, f := range verdict.Findings {
		if f.Level == chaos.LevelFault {
			got = append(got, string(f.Check))
		}
	}
	slices.Sort(got)
	if !slices.Equal(slices.Compact(got), want) || out.code != min(1, len(want)) || verdict.Faults == 0 {
		t.Fatalf("want the faults %v: %+v", want, out)
	}
	junit, _ := os.ReadFile(filepath.Join(dir, "junit.xml"))
	page, _ := os.ReadFile(verdict.Report)
	if bytes.Count(junit, []byte("<failure")) != len(want) || bytes.Contains(page, []byte(`class="finding"`)) != (len(want) > 0) || !bytes.Contains(page, []byte(`class="fault"`)) {
		t.Errorf("JUnit or the page do not show %v:\n%s", want, junit)
	}
	return string(page)
}

func TestBreak_FindsOnlyPlantedBugs(t *testing.T) {
	t.Parallel()
	shop := filepath.Join(t.TempDir(), "worker")
	if output, err := exec.Command("go", "build", "-o", shop, "../../../examples/worker").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	for _, c := range []struct {
		plant, fault, time string
		want               []string
	}{
		{"no-key", "kill-worker", "1s", []string{"no-key", "paid-twice"}},
		{"deaf", "cut-worker", "1s", []string{"went-on"}},
		{"clock-id", "kill-worker", "6s", []string{"submitted-twice"}},
	} {
		t.Run(c.plant, func(t *testing.T) {
			t.Parallel()
			wantFaults(t, c.want, "--time", c.time, "--faults", c.fault, "--jobs", shopJobs, "--", shop, "--shop", "--plant", c.plant)
		})
	}
	t.Run("an outage waits for the jobs of the file", func(t *testing.T) {
		t.Parallel()
		page := wantFaults(t, nil, "--time", "1s", "--faults", "outage", "--outage", "12s", "--jobs", shopJobs, "--", shop, "--shop")
		if !strings.Contains(page, "41 jobs, 1 fault injected;") {
			t.Error("jobs are missing")
		}
	})
	t.Run("right", func(t *testing.T) {
		t.Parallel()
		page := wantFaults(t, nil, "--time", "15s", "--outage", "2s", "--next", shop, "--jobs", shopJobs, "--", shop, "--shop")
		if !strings.Contains(page, "and sent the same key each time") || strings.Contains(page, "were treated as sharing one host") {
			t.Error("no step began again, or the workers were on one machine")
		}
	})
}

func TestBreak_Workflow(t *testing.T) {
	t.Parallel()
	worker := filepath.Join(t.TempDir(), "worker")
	if output, err := exec.Command("go", "build", "-o", worker, "./testdata/workflow").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	args := []string{"--time", "1s", "--faults", "kill-worker", "--strict-results", "--jobs", shopJobs, "--", worker}
	t.Run("right", func(t *testing.T) {
		t.Parallel()
		if page := wantFaults(t, nil, args...); !strings.Contains(page, "and sent the same key each time") {
			t.Error("no step began again")
		}
	})
	t.Run("no-key", func(t *testing.T) {
		t.Parallel()
		wantFaults(t, []string{"no-key", "paid-twice"}, append(args, "--no-key")...)
	})
}

// The worker's schedule fires every second, and has the same kind as the submitted jobs.
func TestBreak_WorkerWithSchedule(t *testing.T) {
	t.Parallel()
	worker, jobs := filepath.Join(t.TempDir(), "worker"), filepath.Join(t.TempDir(), "jobs.jsonl")
	if output, err := exec.Command("go", "build", "-o", worker, "./testdata/scheduled").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	var lines []byte
	for n := range 12 {
		lines = fmt.Appendf(lines, `{"kind":"order","input":%d}`+"\n", n+1)
	}
	if err := os.WriteFile(jobs, lines, 0o600); err != nil {
		t.Fatal(err)
	}
	page := wantFaults(t, []string{"result-differs", "submitted-twice"}, "--time", "1s", "--faults", "kill-worker", "--strict-results", "--jobs", jobs, "--", worker)
	for _, want := range []string{"checked only for payments and leases", "result.Attempt is "} {
		if !strings.Contains(page, want) {
			t.Errorf("the report does not say %q", want)
		}
	}
}

func TestBreak_PythonWorker(t *testing.T) {
	t.Parallel()
	python, err := exec.Command("python3", "-c", "import sys; print(sys.executable, end='')").Output()
	if err != nil {
		prereqtest.Missing(t, "python3 is not installed")
	}
	const submit = `holdfast process register --id a --disposition rerunnable --input '{"type":"external"}' --event-type paid`
	page := wantFaults(t, []string{"hangs", "late-write", "paid-twice"},
		"--time", "1s", "--patience", "3s", "--faults", "pause-worker", "--submit", submit, "--", string(python), "testdata/careless.py")
	if !strings.Contains(page, "not known: the worker does not report when a handler or a step starts") {
		t.Error("the report is silent about steps")
	}
}

func TestBreak_EnvironmentAndEarlyExit(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	out, dir := runBreak(t, "--env", "NAMED", "--env", "GIVEN=a,b", "--jobs", shopJobs, "--", "sh", "-c", `echo "<$SECRET><$NAMED><$GIVEN>"; exit 3`)
	if out.code != 2 || !strings.Contains(out.stderr, "(exit status 3)") || !strings.Contains(out.stderr, "<><n><a,b>") {
		t.Errorf("%+v", out)
	}
	if junit, _ := os.ReadFile(filepath.Join(dir, "junit.xml")); !bytes.Contains(junit, []byte(`errors="1"`)) || !bytes.Contains(junit, []byte("exit status 3")) {
		t.Errorf("JUnit does not say that the run failed:\n%s", junit)
	}
}

func TestBreak_SameHost(t *testing.T) {
	t.Parallel()
	paralleltest.Await(t)
	for flag, want := range map[string]string{"--same-host=false": "<own>", "--same-host": "<>"} {
		out, _ := runBreak(t, flag, "--jobs", shopJobs, "--", "sh", "-c", `echo "<${HOLDFAST_MACHINE:+own}>"; exit 3`)
		if !strings.Contains(out.stderr, want) {
			t.Errorf("%s: want %s in %+v", flag, want, out)
		}
	}
}

func TestBreak_UsageErrors(t *testing.T) {
	t.Parallel()
	for args, says := range map[string]string{
		"--jobs " + shopJobs:                 "needs at least one WORKER",
		"-- sh":                              "either --submit COMMAND or --jobs FILE",
		"--jobs chaos_command_test.go -- sh": "--jobs chaos_command_test.go: line 1",
		"--submit x --accept chaos_command_test.go -- sh": "--accept chaos_command_test.go: line 1",
		"--submit x -- no-such-worker":                    `"no-such-worker" cannot be started`,
		"--submit x --next ./none -- sh":                  "--next",
		"--locks --jobs " + shopJobs + " -- sh":           "--locks runs no jobs",
		"--submit x --copies 0 -- sh":                     "--copies is 0",
		"--submit x --time 0s -- sh":                      "--time is 0s",
		"--submit x --faults kill -- sh":                  "kill-worker, pause-worker",
		"--submit x --env UNSET_NAME -- sh":               "no such variable",
		"--submit x --env HOLDFAST_ADDRS=a:1 -- sh":       "sets this variable itself",
	} {
		if out, _ := runBreak(t, strings.Fields(args)...); out.code != cmdline.ExitUsage || !strings.Contains(out.stderr, says) {
			t.Errorf("%s: %+v", args, out)
		}
	}
}
