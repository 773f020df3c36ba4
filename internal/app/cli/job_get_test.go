package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
)

func failedStep(path journal.Path) journal.Entry {
	return journal.Entry{
		Kind: journal.KindFailure, Path: path, Error: &journal.Error{Code: "down", Message: "no route"},
		Details: &journal.Details{Traceback: string(path) + ".py"},
	}
}

// failAtSteps fails a job with the error of a [failedStep].
func (d *desk) failAtSteps(id string, causes ...journal.Path) {
	d.t.Helper()
	output := journal.Failed("down", "step failed: no route")
	output.Raw = journal.RawCauses(causes)
	lease := d.claim(id, "worker")
	if _, err := d.CompleteProcess(d.t.Context(), id, output, lease.Fence()); err != nil {
		d.t.Fatal(err)
	}
	if err := d.CompleteProcessLease(d.t.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: lease.LeaseToken}); err != nil {
		d.t.Fatal(err)
	}
}

func TestJobGet_SummarizesMaps(t *testing.T) {
	d := newDesk(t)
	retry := func(path journal.Path) journal.Entry {
		entry := chargeFailed
		entry.Path = path
		return entry
	}
	d.job("p",
		retry("import/docs/0/read"), result("import/docs/0/read", "1"), result("import/docs/0/save", "1"),
		result("import/docs/1/pages/0/scan", "1"),
		retry("import/docs/2/read"),
		failedStep("import/docs/10/read"), result("import/docs/10/report", "1"),
		result("a%2Fb/0/read", "1"),
		// These are not in maps.
		result("steps/1", "1"), result("mixed/0/read", "1"), result("mixed/last/read", "1"), result("7/read", "1"))
	d.shows(t, "job get p", `^id p status .* map import/docs: 2 done or in progress, 1 unfinished, 1 failed map a/b: 1 done or in progress error `)

	for i := range 11 {
		d.record("p", result(journal.Path(fmt.Sprintf("batch %d/0/read", i)), "1"))
	}
	d.shows(t, "job get p", `map import/docs: .* map and 3 more error `)
}

func TestJobGet_MapOfAFinishedJob(t *testing.T) {
	for want, output := range map[string]registry.ProcessAwaitOutput{
		"1 done, 1 handled":           {Kind: registry.OutputSuccess, Value: registry.JSON("1")},
		"1 done, 1 failed":            journal.Failed("down", "no route"),
		"1 done or cut off, 1 failed": journal.Failed(registry.FailureAttemptTimeout, "too slow"),
	} {
		d := newDesk(t)
		d.retryingWorkflow("p", result("docs/0/read", "1"), failedStep("docs/1/read"))
		lease := d.claim("p", "worker")
		if _, err := d.CompleteProcess(t.Context(), "p", output, lease.Fence()); err != nil {
			t.Fatal(err)
		}
		d.sees("job get p", "map docs: "+want)
	}
}

func TestJobGet_PointsToTheFailedChild(t *testing.T) {
	d := newDesk(t)
	d.job("kid")
	d.job("p", journal.Entry{Kind: journal.KindFailure, Path: "ship", Child: "kid", Error: &journal.Error{Message: "no route"}})
	d.failAtSteps("p", "ship")
	d.shows(t, "job get p", `traceback .* job get kid$`)
}

func TestJobGet_DivergedWorkflowDefersToItsError(t *testing.T) {
	d := newDesk(t)
	d.retryingWorkflow("p")
	lease := registry.ProcessLeaseCompletion{ProcessID: "p", LeaseToken: d.claim("p", "worker").LeaseToken}
	if err := d.ReleaseForRetry(t.Context(), lease, registry.Retry{Failure: &registry.RunFailure{Code: "replay_diverged"}}); err != nil {
		t.Fatal(err)
	}
	d.sees("job get p", "what to do if the error says what to do")
}

func TestJobGet_ItemsWithWaits(t *testing.T) {
	for kinds, want := range map[string]string{
		"listen:a timer:b":                          "unfinished",
		"listen:a timer:b received:a":               "done",
		"listen:a timer:b received:a interrupted:b": "done",
		"result:a timer:b interrupted:b":            "interrupted",
		"result:a interrupted:b":                    "interrupted",
		"interrupted:a result:b":                    "done",
		"retry:a result:b":                          "unfinished",
	} {
		t.Run(kinds, func(t *testing.T) {
			d := newDesk(t)
			d.job("p")
			for text := range strings.FieldsSeq(kinds) {
				kind, name, _ := strings.Cut(text, ":")
				d.record("p", journal.Entry{Kind: journal.Kind(kind), Path: journal.Path("docs/0").Child(name), N: 1, Error: &journal.Error{}})
			}
			d.failAtSteps("p")
			d.sees("job get p", "map docs: 1 "+want)
		})
	}
}

func TestJobGet_ShowsTheTracebackOfItsError(t *testing.T) {
	d := newDesk(t)
	other := failedStep("docs/5/read")
	other.Error.Message = "no disk"
	d.job("map", other, failedStep("docs/3/read"), failedStep("docs/7/read"))
	if output := d.sees("job get map"); strings.Contains(output, "traceback") {
		t.Errorf("the job has no error:\n%s", output)
	}
	d.failAtSteps("map", "docs/5/read", "docs/3/read", "docs/7/read")
	d.shows(t, "job get map", `traceback, of docs/3/read: down: no route docs/3/read.py$`)

	note := func(message, traceback string) journal.Entry {
		return journal.Entry{Kind: journal.KindTraceback, Error: &journal.Error{Code: "down", Message: message}, Details: &journal.Details{Traceback: traceback}}
	}
	d.job("own", failedStep("ship"), note("step failed: no route", "old.py"), note("step failed: no route", "own.py"), note("another error", "other.py"))
	d.failAtSteps("own", "ship")
	d.shows(t, "job get own", `traceback, of the handler: down: step failed: no route own.py$`)

	first := chargeFailed
	first.N = 1
	first.Details = &journal.Details{Traceback: "bank.py"}
	d.job("retrying", first, chargeFailed, failedStep("mail"))
	d.shows(t, "job get retrying", `traceback, of order/charge: bank_down: no route bank.py$`)
}

type unreadableJournal struct{ remote.Server }

func (unreadableJournal) EventsAfter(context.Context, string, uint64, registry.PageRequest) (page registry.Page[registry.ProcessEvent], _ error) {
	return page, errors.New("too slow")
}

func TestJobGet_UnreadableJournal(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	d.server = unreadableJournal{d}
	if output := d.sees("job get p"); strings.Contains(output, "too slow") {
		t.Errorf("a plain job without an error needs no journal:\n%s", output)
	}
	d.failAtSteps("p")
	d.sees("job get p", "too slow", "status failed")
}
