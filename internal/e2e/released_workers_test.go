//go:build unix && slow

package e2e_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/localcluster"
	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/internal/testkit/gobuild"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/paralleltest"
	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/internal/testkit/release/releasetest"
	"github.com/holdfast-registry/holdfast/registry"
)

// releases has the source and binary of each release that a test has asked for. The build cache is
// keyed by directory, so a checkout per test would compile everything again.
var releases struct {
	sync.Mutex
	built map[release.Release][2]string
}

// buildRelease skips the test unless the release is selected.
func buildRelease(t *testing.T, r release.Release) (source, node string) {
	t.Helper()
	releasetest.SkipUnlessSelected(t, r)
	return compileRelease(t, r)
}

func compileRelease(t *testing.T, r release.Release) (source, node string) {
	t.Helper()
	releases.Lock()
	defer releases.Unlock()
	if built, ok := releases.built[r]; ok {
		return built[0], built[1]
	}
	dir := filepath.Dir(binary) // TestMain removes it
	source, err := r.Checkout(t.Context(), dir)
	if errors.Is(err, release.ErrNoHistory) {
		prereqtest.Missing(t, err)
	}
	if err == nil {
		node, err = gobuild.Release(t.Context(), r, dir, "-tags=failpoints")
	}
	if err != nil {
		t.Fatal(err)
	}
	if releases.built == nil {
		releases.built = make(map[release.Release][2]string)
	}
	releases.built[r] = [2]string{source, node}
	return source, node
}

// buildWorker builds the given files of testdata against the module that contains dir.
func buildWorker(t *testing.T, dir string, files ...string) string {
	t.Helper()
	program := filepath.Join(t.TempDir(), "worker")
	args := []string{"build", "-C", dir, "-o", program}
	for _, file := range files {
		source, err := filepath.Abs(filepath.Join("testdata", file))
		if err != nil {
			t.Fatal(err)
		}
		args = append(args, source)
	}
	if output, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return program
}

// startWorker starts a worker binary whose first argument is its name. stop returns its output.
func startWorker(t *testing.T, program, name string, args ...string) (stop func() string) {
	t.Helper()
	var ran bytes.Buffer
	command := exec.Command(program, append([]string{name}, args...)...)
	command.Stdout, command.Stderr = &ran, t.Output()
	if err := localcluster.Spawn(command); err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceValue(func() string {
		if err := errors.Join(command.Process.Signal(os.Interrupt), command.Wait()); err != nil {
			t.Errorf("worker %s: %v", name, err)
		}
		return ran.String()
	})
	t.Cleanup(func() { stop() })
	return stop
}

// startSingleNode starts a one-node cluster from the given binary, and connects to it.
func startSingleNode(t *testing.T, binary string) (c *client.Client, addr string) {
	t.Helper()
	one, err := localcluster.NewCluster(localcluster.Options{Binary: binary, Dir: t.TempDir(), Nodes: 1, Args: nodetest.FastFlags})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { one.Close() })
	if err := errors.Join(one.Start(), one.AwaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	if c, err = client.Dial(one.Addrs()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c, one.Addrs()[0]
}

// TestReleasedProgram_WorkersShareASchedule: a released worker runs alone, then none, then a new
// worker, then both, and in the end the new worker alone. Each time runs once.
func TestReleasedProgram_WorkersShareASchedule(t *testing.T) {
	for _, r := range release.All() {
		t.Run(r.Name(), func(t *testing.T) { shareASchedule(t, r) })
	}
}

func shareASchedule(t *testing.T, r release.Release) {
	ctx := t.Context()
	source, _ := buildRelease(t, r)
	released, today := buildWorker(t, source, "scheduled/main.go"), buildWorker(t, ".", "scheduled/main.go")
	paralleltest.Await(t)
	c, addr := startSingleNode(t, binary)

	var jobs []registry.ProcessRecord
	awaitJobs := func(what string, done func(newest registry.ProcessRecord, at time.Time) bool) {
		t.Helper()
		nodetest.Eventually(t, what, func() error {
			list, err := c.ListProcesses(ctx, registry.ProcessListFilter{Status: registry.StatusAny}, registry.PageRequest{})
			if jobs = list.Items; len(jobs) > 0 {
				newest := jobs[len(jobs)-1]
				if at, _ := cron.TimeOf(newest.ID, "tick"); done(newest, at) {
					return nil
				}
			}
			return errors.Join(err, fmt.Errorf("there are %d jobs", len(jobs)))
		})
	}
	madeByLeader := func(newest registry.ProcessRecord, at time.Time) bool {
		return int64(newest.CreatedAtMs) >= at.UnixMilli() && !slices.ContainsFunc(jobs, func(job registry.ProcessRecord) bool { return !job.Status.State.Terminal() })
	}
	schedule := func(want string, args ...string) {
		t.Helper()
		nodetest.Eventually(t, fmt.Sprintf("schedule %s says %q", args[0], want), func() error {
			output, _ := exec.CommandContext(ctx, binary, append([]string{"schedule", "--addrs", addr}, args...)...).CombinedOutput()
			if !strings.Contains(string(output), want) {
				return errors.New(string(output))
			}
			return nil
		})
	}

	// Workers of 0.1.0 submit each job ahead of its time, which an operator cannot stop. Later
	// workers declare the schedule, and the leader creates its jobs.
	submitsAhead := r == release.V0_1

	stopReleased := startWorker(t, released, "released", addr)
	if submitsAhead {
		schedule("no effect on such workers", "pause", "tick")
		schedule("no effect on such workers", "remove", "tick")
	} else {
		awaitJobs("the released worker runs the leader's jobs", madeByLeader)
		schedule("workers declare", "remove", "tick")
	}
	ran := stopReleased()
	stopped := time.Now()
	awaitJobs("a time has passed without a worker", func(_ registry.ProcessRecord, at time.Time) bool {
		if submitsAhead {
			return time.Since(at) > 1100*time.Millisecond
		}
		return time.Since(stopped) > 1100*time.Millisecond
	})
	stopToday := startWorker(t, today, "today", addr)
	awaitJobs("the leader has caught up", madeByLeader)

	stopReleased = startWorker(t, released, "released", addr)
	if submitsAhead {
		schedule("no effect on such workers", "remove", "tick")
		schedule("no effect on such workers", "pause", "tick")
		schedule("tick", "resume", "tick")
	} else {
		started := time.Now()
		awaitJobs("two times have passed with both workers", func(newest registry.ProcessRecord, at time.Time) bool {
			return at.Sub(started) > 2*time.Second && madeByLeader(newest, at)
		})
	}
	ran += stopReleased()
	awaitJobs("the leader makes the jobs again", madeByLeader)
	ran += stopToday()

	first, _ := cron.TimeOf(jobs[0].ID, "tick")
	for i, job := range jobs {
		if id := cron.JobID("tick", first.Add(time.Duration(i)*time.Second)); job.ID != id || strings.Count(ran, id) != 1 {
			t.Fatalf("job %d is %s, want %s and one run of it; these ran:\n%s", i, job.ID, id, ran)
		}
		if at, _ := cron.TimeOf(job.ID, "tick"); !submitsAhead && int64(job.CreatedAtMs) < at.UnixMilli() {
			t.Errorf("%s was submitted ahead of its time, at %d", job.ID, job.CreatedAtMs)
		}
	}
}
