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
	d.sees("job get p", "status backing off", "handler version 2 (strict)", "replay_diverged: found b, not a", "job release --lenient p")
	d.sees("job list --stuck --code replay_diverged", "p order backing off")
	if got := d.runWith("", "job", "release", "--kind", "order", "--lenient"); got.code != 2 {
		t.Errorf("--lenient with a filter: %+v", got)
	}
	d.must("job", "release", "--lenient", "p")
	if output := d.sees("job get p", "status queued", "handler version 2 (lenient"); strings.Contains(output, "what to do") {
		t.Errorf("the advice is out of date:\n%s", output)
	}
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{Complete: true, Unmatched: []registry.WorkCount{{Kind: "order", Ready: 1}}})
	d.sees("job get p", "need a higher handler version")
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
