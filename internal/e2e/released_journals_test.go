//go:build unix && slow

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/testkit/nodetest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// journalWaits are the ways in which a job of testdata/journals can wait. Each job has the ID KIND-WAIT.
var journalWaits = []string{"Sleep", "WaitFor", "AwaitChild", "Ask"}

// TestStoredData_JournalsResume finishes the jobs that a release's worker has suspended. They count their steps,
// so today's worker leaves them to one of 0.7.0. Their kind names the call that has recorded their steps, and
// the call that replays them.
func TestStoredData_JournalsResume(t *testing.T) {
	t.Parallel()
	source, _ := buildRelease(t, release.V0_7)
	program := buildWorker(t, source, "journals")
	for _, r := range recordedOnce {
		t.Run(r.Version, func(t *testing.T) {
			t.Parallel()
			kinds, waits := []string{"Step-to-Step", "Step-to-Do"}, journalWaits
			if r == release.V0_1 {
				waits = []string{"Sleep", "WaitFor", "AwaitChild"}
			}
			if r.Format >= 3 {
				kinds = append(kinds, "Do-to-Do")
			}
			n := startReleasedNode(t, r.Name()+".journals.zip", ".", 0)
			for _, kind := range kinds {
				resumeJournals(t, n.oneNode, kind, waits, program, readText(t, n.dir, kind+".txt"))
			}
		})
	}
}

// resumeJournals finishes suspended jobs, given the output of the worker that ran them first. No step
// may run twice.
func resumeJournals(t *testing.T, n oneNode, kind string, waits []string, program, output string) {
	ctx := t.Context()
	id := func(wait string) string { return kind + "-" + wait }
	noError(t, work.Signal(ctx, n.Client, id("WaitFor"), "approve", "late"))
	var number uint64
	if _, rest, asked := strings.Cut(output, id("Ask")+" question "); asked {
		_, err := fmt.Sscan(rest, &number)
		noError(t, err)
		noError(t, work.Answer(ctx, n.Client, id("Ask"), number, "yes"))
	}

	leaveToOlderWorker(t, n, kind, waits)

	_, call, _ := strings.Cut(kind, "-to-")
	stop := startWorker(t, program, "second", n.addr, kind, call)
	values := map[string]string{"Sleep": "slept", "WaitFor": "early late", "AwaitChild": "early child", "Ask": "yes"}
	var wantRuns []string
	for _, wait := range waits {
		want := []string{"item-1 <first>", "item-2 <first>", "charge <first>", "item-3 <first>", values[wait], "item-4 <second>", "ship <second>"}
		if got := awaitResult[[]string](t, n.Client, id(wait)); !slices.Equal(got, want) {
			t.Errorf("%s returned %q, want %q", id(wait), got, want)
		}
		for _, label := range []string{"item-1", "item-2", "charge", "item-3", "item-4", "ship"} {
			wantRuns = append(wantRuns, id(wait)+" "+label)
		}
		if wait == "Ask" {
			wantRuns = append(wantRuns, fmt.Sprint(id(wait), " question ", number))
		}
	}
	runs := strings.Split(strings.TrimSpace(output+stop()), "\n")
	slices.Sort(runs)
	slices.Sort(wantRuns)
	if !slices.Equal(runs, wantRuns) {
		t.Errorf("these steps ran:\n%s\nwant:\n%s", strings.Join(runs, "\n"), strings.Join(wantRuns, "\n"))
	}
}

// leaveToOlderWorker checks that today's worker releases the jobs as they are, and that their journals have shown that.
func leaveToOlderWorker(t *testing.T, n oneNode, kind string, waits []string) {
	listed := n.outdatedJobs(t)
	entries := func(id string) int {
		events, err := registry.Collect(t.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
			return n.EventsAfter(ctx, id, 0, page)
		})
		noError(t, err)
		return len(slices.DeleteFunc(events, func(e registry.ProcessEvent) bool { return e.EventType != work.EventStep }))
	}
	stored := make(map[string]int)
	for _, wait := range waits {
		stored[kind+"-"+wait] = entries(kind + "-" + wait)
	}
	stop := runWorker(t, n.Client, func(w *work.Worker) {
		work.Handle(w, kind, func(_ context.Context, run *work.Run, _ any) (any, error) {
			t.Errorf("today's handler has got %s", run.ID())
			return nil, nil
		})
		work.Handle(w, kind+"-child", func(context.Context, *work.Run, any) (string, error) { return "child", nil })
	})
	defer stop()
	for id, want := range stored {
		nodetest.Eventually(t, id+" is outdated", func() error {
			job, err := n.GetProcess(t.Context(), id)
			if err == nil && (job.Runs.Journal != registry.JournalTrace || job.Runs.LastFailure.Code != work.FailureJournalOutdated) {
				return fmt.Errorf("it has %+v", job.Runs)
			}
			return err
		})
		if got := entries(id); got != want || !slices.Contains(listed, id) {
			t.Errorf("%s has %d entries instead of %d, or is not among the listed jobs %q", id, got, want, listed)
		}
	}
}

// awaitSuspension waits until a job has been suspended at least once.
func awaitSuspension(t *testing.T, c *client.Client, id string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	for job, err := range work.Watch(ctx, c, id) {
		if err != nil {
			t.Fatalf("%s was not suspended: %v", id, err)
		}
		if job.Runs.Parked != nil || job.Runs.Attempts > 1 {
			return
		}
	}
	t.Fatalf("%s finished without a suspension", id)
}

// awaitResult returns the result of a job, which must complete without a failed attempt.
func awaitResult[T any](t *testing.T, c *client.Client, id string) T {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), nodetest.Patience)
	defer cancel()
	result, err := work.Await[T](ctx, c, id)
	job, statusErr := work.Status(t.Context(), c, id)
	if err := errors.Join(err, statusErr); err != nil || job.Runs.Failures > 0 {
		t.Fatalf("%s: error %v, %d failed attempts, the last with %+v", id, err, job.Runs.Failures, job.Runs.LastFailure)
	}
	return result
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
