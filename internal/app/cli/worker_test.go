package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/client"
	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/jobtext"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

type workerListKey struct{}

// ListWorkers returns the list in the desk's context. Without one, the list is empty and complete.
func (d *desk) ListWorkers(ctx context.Context, _ registry.WorkerQuery) (registry.WorkerList, error) {
	if list, ok := ctx.Value(workerListKey{}).(registry.WorkerList); ok {
		return list, nil
	}
	return registry.WorkerList{Complete: true}, nil
}

func (d *desk) ReportWorker(context.Context, registry.WorkerReport) error { return nil }

func TestWorkerList_ShowsUnservedKinds(t *testing.T) {
	d := newDesk(t)
	d.work("a", "emial")
	d.shows(t, "job get a", "status queued kind emial")
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{})
	d.shows(t, "job get a", "worker none is known for this kind yet")
	d.shows(t, "worker list", "^no workers are known the list may be incomplete")
	d.shows(t, "worker list --output json", `"workers": ?\[\]`)

	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{
		Workers: []registry.Worker{
			{Name: "new", Host: "h", Version: "v1", Slots: 10, Running: 2, Hung: 3, Kinds: []string{"email", "sms"}, LastContactMs: new(uint64(3000))},
			{Name: "curl", Running: 1, Kinds: []string{"fax"}},
		},
		Total: 3, Complete: true, Unserved: []registry.WorkCount{{Kind: "emial", Ready: 1}},
	})
	d.shows(t, "worker list", `new h v1 2/10 \(3 hung\) 3s ago email, sms curl - - 1/\? - fax showing 2 of 3 workers`)
	d.shows(t, "process get a", "status queued worker "+jobtext.NoWorkerText)
	for _, args := range []string{"worker list", "queue", "job list"} {
		d.shows(t, args, "emial: "+jobtext.NoWorkerText+"$")
	}
}

func TestWorkerList_NamesTheWorkersOfAnUpgrade(t *testing.T) {
	d := newDesk(t)
	polled, kinds := new(uint64), []string{"order"}
	workers := []registry.Worker{
		{Name: "old", Kinds: kinds, LastPollMs: polled},
		{Name: "unheard", Kinds: kinds},
		{Name: "workflows", Kinds: kinds, LastPollMs: polled, Workflows: []registry.WorkflowHandler{{Kind: "order", Language: "go", Version: 1}}},
		{Name: "early", Kinds: kinds, LastPollMs: polled, AwaitsFormat: true},
	}
	d.ctx = context.WithValue(t.Context(), workerListKey{}, registry.WorkerList{Workers: workers, Total: 4, Complete: true})
	d.shows(t, "worker list", `no plain jobs until the storage format is raised .*: early$`)
	workers[3] = registry.Worker{Name: "new", Kinds: kinds, LastPollMs: polled, Language: "go"}
	d.shows(t, "worker list", `order replaying plain jobs as 0.7.0 did: old$`)
}

func TestJobStatus_DistinguishesUnfinishedJobs(t *testing.T) {
	d := newDesk(t)
	expect := func(status string) {
		t.Helper()
		d.shows(t, "job get p", "^id p status "+status+" ")
		d.shows(t, "job list", " p external "+status+` \d`)
		d.shows(t, "job get p --output json", `"state": ?"running"`)
		d.shows(t, "job tree p", " "+status+" ")
	}
	d.must("process", "register", "--id", "p", "--disposition", "rerunnable", "--input", `{"type":"external"}`, "--after", "1h", "--policy", `{"backoff":{"first_ms":60000}}`)
	expect("waiting")
	d.must("job", "release", "p")
	expect("queued")
	lease := d.claim("p", "by-id")
	expect("running")
	d.shows(t, "job get p", "worker by-id")
	d.must("lease", "release", "p", "--lease-token", lease.LeaseToken, "--failure", "no route")
	expect("backing off")
	d.shows(t, "job list", "ERROR .* failed$")
	d.must("job", "release", "p")
	expect("queued")
	lease = d.next()[0].Lease
	expect("running")
	d.must("lease", "park", "p", "--lease-token", lease.LeaseToken, "--after", "1h")
	expect("waiting")
	d.must("job", "release", "p")
	d.next()
	d.shows(t, "job cancel p", "^requested cancellation of p")
	d.work("q", "email")
	d.shows(t, "job cancel q", "^q is canceled$")
}

func TestJobGet_ShowsProgressAndOpenWaits(t *testing.T) {
	d := newDesk(t)
	if _, err := work.Submit(t.Context(), d, "order", 1, work.ID("p")); err != nil {
		t.Fatal(err)
	}
	for _, entry := range []journal.Entry{
		{Kind: journal.KindListen, Path: "paid", Signal: "paid"},
		{Kind: journal.KindReceived, Path: "paid", Signal: "paid", Ordinal: 1},
		{Kind: journal.KindListen, Path: "shipped", Signal: "shipped"},
		{Kind: journal.KindQuestion, Path: "review", N: 1, Value: registry.JSON("7")},
	} {
		request, err := entry.Request()
		if err == nil {
			_, err = d.AppendEvent(t.Context(), "p", request, nil)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	d.must("event", "append", "p", "--type", work.EventProgress, "--payload", "1")
	d.must("event", "append", "p", "--type", work.EventProgress, "--payload", "2")
	d.shows(t, "job get p", "status queued progress 2 kind order")

	for want, parking := range map[string]registry.Parking{
		"signal paid, an answer to approve": {Signals: []string{"paid"}, Questions: []string{"approve"}},
		"a signal or an answer":             {}, // a stored suspension may name neither
	} {
		parking.EventTypes = []string{work.EventSignal}
		if err := d.Park(t.Context(), registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: d.claim("p", "w").LeaseToken}, parking); err != nil {
			t.Fatal(err)
		}
		fromJournal := ""
		if parking.Signals == nil {
			fromJournal = " possibly for signal shipped, an answer to review"
		}
		d.shows(t, "job get p", "status waiting progress 2 waiting for "+want+fromJournal+" kind order")
		d.shows(t, "job list", " p order waiting 0 0 "+want)
		d.shows(t, "job tree p", "waits for "+want)
	}
}

func TestQueue_ReportsTruncation(t *testing.T) {
	d := newDesk(t)
	for i := range registry.MaxWorkCounts + 1 {
		if _, err := work.Submit(t.Context(), d, fmt.Sprint("k", i), 1); err != nil {
			t.Fatal(err)
		}
	}
	for _, output := range []string{ui.FormatText, ui.FormatJSON} {
		if got := d.run("queue", "--output", output); got.code != cmdline.ExitOK || !strings.Contains(got.stderr, "only the first 1000 kinds") {
			t.Errorf("%s: exit code %d, stderr %q", output, got.code, got.stderr)
		}
	}
}

func TestJobStatus_ExplainsCrashIsolation(t *testing.T) {
	d := newDesk(t)
	d.work("p", "email")
	for range 2 {
		claim := registry.ClaimNextRequest{Owner: client.LocalOwner("w"), TTLMs: 1, Limit: 1, IsolateCrashes: true}
		if claims, err := d.ClaimNext(t.Context(), claim); err != nil || len(claims) != 1 {
			t.Fatalf("claimed %v, error %v", claims, err)
		}
		d.nowMs += 1000
	}
	d.work("q", "sms") // time passes with a write
	d.shows(t, "job get p", "crash isolation it has lost two leases in a row")
	d.shows(t, "job list", "crash isolation")
}
