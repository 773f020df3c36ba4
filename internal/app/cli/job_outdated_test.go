package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// begin submits a job, and lets a worker with a language, or without one, record entries. No other job may be ready.
func (d *desk) begin(id, language string, entries ...journal.Entry) registry.ProcessLeaseCompletion {
	d.t.Helper()
	d.job(id)
	claims, err := d.ClaimNext(d.t.Context(), registry.ClaimNextRequest{
		Owner: registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: id}, TTLMs: 60_000, Limit: 1, Start: true, Kinds: []string{"order"}, Language: language,
	})
	if err != nil {
		d.t.Fatal(err)
	}
	lease := claims[0].Lease
	for _, entry := range entries {
		request, err := entry.Request()
		if err == nil {
			_, err = d.AppendEvent(d.t.Context(), id, request, lease.Fence())
		}
		if err != nil {
			d.t.Fatal(err)
		}
	}
	return registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}
}

// journalReads notes whose journals are read, and fails the reads with err.
type journalReads struct {
	*desk
	err error

	mu  sync.Mutex
	ids []string
}

func (r *journalReads) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids = append(r.ids, id)
	if r.err != nil {
		return registry.Page[registry.ProcessEvent]{}, r.err
	}
	return r.desk.EventsAfter(ctx, id, after, page)
}

func TestJobOutdated(t *testing.T) {
	d := newDesk(t)
	d.shows(t, "job outdated", "^no job needs a worker of 0.7.0$")
	d.shows(t, "job outdated --output json", `^\[\]$`)

	nested := []journal.Entry{result("ship/label", "1"), result("ship", "2")}
	d.begin("nested", "", nested...)
	d.begin("sequential", "", result("charge", "1"))
	d.begin("marked", "go", nested...)
	d.begin("lenient", "", nested...)
	d.must("job", "release", "--lenient", "lenient")
	released := d.begin("released", "go")
	if err := d.ReleaseForRetry(t.Context(), released, registry.Retry{Failure: &registry.RunFailure{Code: rules.FailureJournalOutdated}, Uncounted: true}); err != nil {
		t.Fatal(err)
	}
	d.job("fresh")
	d.shows(t, "job get released", `what to do if a deploy .* job release released". Otherwise, keep one worker of 0.7.0 .* job release --lenient released`)
	if output := d.sees("job get marked", "language go"); strings.Contains(output, "handler version") {
		t.Errorf("a job without a version shows one:\n%s", output)
	}

	reads := &journalReads{desk: d}
	d.server = reads
	got := d.run("job", "outdated")
	want := `ID KIND STATE ITS JOURNAL HAS nested order running a call inside the step "ship" released order running calls that a newer worker has failed to replay`
	if got.code != 8 || strings.Join(strings.Fields(got.stdout), " ") != want || !strings.Contains(got.stderr, "job release --lenient ID") {
		t.Errorf("got %+v", got)
	}
	slices.Sort(reads.ids)
	if !slices.Equal(reads.ids, []string{"nested", "released", "sequential"}) {
		t.Errorf("it has read the journals of %q", reads.ids)
	}
	d.must("job", "outdated", "--kind", "email")

	// A script must not take an incomplete list for an empty one.
	reads.err = errors.New("the disk is broken")
	if got := d.run("job", "outdated"); got.code != cmdline.ExitError || got.stdout != "" {
		t.Errorf("after a failed read: %+v", got)
	}
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{KindAllowed: new(false)})
	if got := d.run("job", "outdated", "--kind", "email"); got.code != cmdline.ExitError || !strings.Contains(got.stderr, jobtext.KindDeniedText) {
		t.Errorf("for a hidden kind: %+v", got)
	}
}

func TestJobOutdated_ListsTheCleanupOfALenientJob(t *testing.T) {
	d := newDesk(t)
	d.begin("undoing", "", journal.Entry{Kind: journal.KindInterrupted, Path: "ship", Error: &journal.Error{Code: rules.FailureInterrupted}})
	d.must("job", "release", "--lenient", "undoing")
	d.shows(t, "job outdated", "^no job needs a worker of 0.7.0$")
	d.must("job", "cancel", "undoing")
	if got := fmt.Sprint(d.run("job", "outdated")); !strings.Contains(got, "undoing") {
		t.Errorf("the job is not listed: %s", got)
	}
}
