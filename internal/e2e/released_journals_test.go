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
	"github.com/holdfast-registry/holdfast/work"
)

// journalWorker is a build of testdata/journals, and the call that it uses for uniquely named steps.
type journalWorker struct{ program, call string }

// journalWaits are the ways in which a job of testdata/journals can wait. Each job has the ID KIND-WAIT.
var journalWaits = []string{"Sleep", "WaitFor", "AwaitChild", "Ask"}

// TestStoredData_JournalsResume finishes the jobs that a release's worker has suspended. Their kind names
// the call that has recorded their steps, and the call that replays them.
func TestStoredData_JournalsResume(t *testing.T) {
	t.Parallel()
	program := buildWorker(t, ".", "journals")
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
				_, call, _ := strings.Cut(kind, "-to-")
				resumeJournals(t, n.oneNode, kind, waits, journalWorker{program, call}, readText(t, n.dir, kind+".txt"))
			}
		})
	}
}

// resumeJournals finishes suspended jobs, given the output of the worker that ran them first. No step
// may run twice.
func resumeJournals(t *testing.T, n oneNode, kind string, waits []string, second journalWorker, output string) {
	ctx := t.Context()
	id := func(wait string) string { return kind + "-" + wait }
	noError(t, work.Signal(ctx, n.Client, id("WaitFor"), "approve", "late"))
	var number uint64
	if _, rest, asked := strings.Cut(output, id("Ask")+" question "); asked {
		_, err := fmt.Sscan(rest, &number)
		noError(t, err)
		noError(t, work.Answer(ctx, n.Client, id("Ask"), number, "yes"))
	}

	stop := startWorker(t, second.program, "second", n.addr, kind, second.call)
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
