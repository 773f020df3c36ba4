package cli

import (
	"context"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestJobRelease_Lenient(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	worker := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque}}
	claims, err := d.ClaimNext(t.Context(), registry.ClaimNextRequest{
		Owner: worker, TTLMs: 60_000, Limit: 1, Start: true,
		Kinds: []string{"order"}, HandlerVersions: []registry.HandlerVersion{{Kind: "order", Version: 2}},
	})
	if err != nil {
		t.Fatal(err)
	}
	retry := registry.Retry{Failure: &registry.RunFailure{Code: "replay_diverged", Message: "found b, not a"}, Uncounted: true}
	if err := d.ReleaseForRetry(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: claims[0].Lease.LeaseToken}, retry); err != nil {
		t.Fatal(err)
	}
	d.sees("job get p", "status backing off", "handler version 2 (strict)", "replay_diverged: found b, not a")
	d.shows(t, "job get p", `version and branch.* job release --lenient p.* job cancel --force p.* job restart p`)
	d.sees("job list --stuck --code replay_diverged", "p order backing off")
	if got := d.runWith("", "job", "release", "--kind", "order", "--lenient"); got.code != 2 {
		t.Errorf("--lenient with a filter: %+v", got)
	}
	d.must("job", "release", "--lenient", "p")
	if output := d.sees("job get p", "status queued", "handler version 2 (lenient"); strings.Contains(output, "what to do") {
		t.Errorf("the advice is out of date:\n%s", output)
	}
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{Complete: true, Unmatched: []registry.WorkCount{{Kind: "order", Ready: 1}}})
	d.sees("job get p", "need a newer client library")

	d.sees("job list --handler-version 2", "p order queued")
	if output := d.sees("job list --handler-version 0"); strings.Contains(output, "order") {
		t.Errorf("version 0 is taken for no filter:\n%s", output)
	}
	for _, version := range []string{"", "-1", "1001"} {
		if got := d.runWith("", "job", "cancel", "--kind", "order", "--handler-version", version); got.code != 2 {
			t.Errorf("--handler-version %q: %+v", version, got)
		}
	}
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{
		Workers:  []registry.Worker{{Name: "w", Kinds: []string{"email", "order"}, HandlerVersions: []registry.HandlerVersion{{Kind: "order", Version: 1}}}},
		Total:    1,
		Complete: true,
		HandlerVersions: []registry.HandlerVersionCount{
			{Kind: "order", Version: 1, Unsuccessful: 3, Workers: 1}, {Kind: "order", Version: 2, Unfinished: 1, NeedsNewerWorker: true},
		},
	})
	d.sees("job get p", "none is new enough")
	d.sees("worker list", "email, order (v1)", "order 1 0 3 1", "order 2 1 0 0", "job list --kind order --handler-version 2")
}

func TestJobHistory_TraceOnlyInJSON(t *testing.T) {
	d := newDesk(t)
	charge := result("charge", "1")
	charge.Trace = []string{"r first"}
	d.job("p", journal.Entry{Kind: journal.KindTrace, Trace: []string{"c first"}}, charge)
	if output := d.sees("job history p", "result charge 1"); strings.Count(output, "\n") != 2 || strings.Contains(output, "first") {
		t.Errorf("the history is\n%s", output)
	}
	d.sees("job history p --output json", `"trace":["c first"]`, `"trace":["r first"]`)
}

func TestJobGet_CanceledWorkflowThatWasRejected(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	worker := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1"}
	claims, err := d.ClaimNext(t.Context(), registry.ClaimNextRequest{
		Owner: worker, TTLMs: 60_000, Limit: 1, Start: true,
		Kinds: []string{"order"}, Workflows: []registry.WorkflowHandler{{Kind: "order", Language: "go", Version: 1}},
	})
	if err != nil {
		t.Fatal(err)
	}
	d.must("job", "cancel", "p")
	if output := d.sees("job get p"); strings.Contains(output, "cancellation waits") {
		t.Errorf("the workflow can still clean up:\n%s", output)
	}
	retry := registry.Retry{Failure: &registry.RunFailure{Code: "not_deterministic"}, Uncounted: true}
	if err := d.ReleaseForRetry(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: claims[0].Lease.LeaseToken}, retry); err != nil {
		t.Fatal(err)
	}
	d.sees("job get p", "cancellation waits", "a fixed version", "job cancel --force p")
	d.must("job", "cancel", "--force", "p")
	if output := d.sees("job get p", "status cancelled"); strings.Contains(output, "cancellation waits") {
		t.Errorf("the advice is out of date:\n%s", output)
	}
}
