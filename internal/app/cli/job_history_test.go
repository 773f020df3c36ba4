package cli

import (
	"context"
	"encoding/json"
	"reflect"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/cmdline"
	"github.com/holdfast-registry/holdfast/internal/app/cli/remote"
	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// job submits a job with these entries in its journal, a millisecond apart.
func (d *desk) job(id string, entries ...journal.Entry) {
	d.t.Helper()
	if _, err := work.Submit(d.t.Context(), d.Registry, "order", "<cart>", work.ID(id)); err != nil {
		d.t.Fatal(err)
	}
	d.record(id, entries...)
}

func (d *desk) record(id string, entries ...journal.Entry) {
	d.t.Helper()
	for _, entry := range entries {
		d.nowMs++
		request, err := entry.Request()
		if err == nil {
			_, err = d.AppendEvent(d.t.Context(), id, request, nil)
		}
		if err != nil {
			d.t.Fatal(err)
		}
	}
}

// sees fails unless the output of a command contains every text. Runs of spaces count as one.
func (d *desk) sees(command string, texts ...string) string {
	d.t.Helper()
	output := d.must(strings.Fields(command)...)
	for _, text := range texts {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), text) {
			d.t.Errorf("%s has no %q in\n%s", command, text, output)
		}
	}
	return output
}

func result(path journal.Path, value string) journal.Entry {
	return journal.Entry{Kind: journal.KindResult, Path: path, Value: registry.JSON(value)}
}

var chargeFailed = journal.Entry{
	Kind: journal.KindRetry, Path: "order/charge", N: 2, Attempts: 2, DelayMs: 60_000, Error: &journal.Error{Code: "bank_down", Message: "no route"},
}

func TestJobHistory_ShowsJournal(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	d.sees("process history p", "the journal is empty")
	d.record("p", result("reserve", `{"seat": 7}`), chargeFailed,
		journal.Entry{Kind: journal.KindTimer, Path: "cool off", DelayMs: 1000},
		journal.Entry{Kind: journal.KindQuestion, Path: "approve", N: 1, Value: registry.JSON("42")},
		journal.Entry{Kind: journal.KindSignal, Name: "paid\u202e", Value: registry.JSON(`"` + strings.Repeat("é", 500) + `"`)},
		journal.Entry{Kind: journal.KindWarning, Error: &journal.Error{Message: "\x1b[2Jone\ttwo\nthree"}})
	d.must("process", "cancel", "p", "--reason", "not needed")
	output := d.sees("process history p", "TIME WHAT NAME DETAIL", `00:16:40.001 UTC result reserve {"seat":7}`,
		"retry order/charge attempt 2: bank_down: no route; next attempt 1970-01-01 00:17:40.002 UTC",
		"timer cool off due 1970-01-01 00:16:41.003 UTC", "question approve question 42", "signal paid", "é…", "warning - [2Jone two three", "cancelled - not needed")
	if strings.ContainsAny(output, "\x1b\u202e") || strings.Count(output, "\n") != 8 || len(output) > 1200 {
		t.Errorf("user text reaches the terminal:\n%q", output)
	}
	if got := d.runWith("", "process", "history", "unknown"); got.code != 1 {
		t.Errorf("an unknown job: %+v", got)
	}
}

func TestJobHistory_JSONRoundTrip(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	d.sees("process history p --output json", `"events":[]`)
	d.record("p", result("a%2Fb", `{"id":18446744073709551615,"html":"<b>&</b>","price":1.50}`), chargeFailed)
	for i := range registry.DefaultPageSize { // more than one page
		d.record("p", result(journal.Path("item").Child(ui.Number(uint64(i))), "1"))
	}
	var got, want journal.History
	output := d.must("process", "history", "p", "--output", "json")
	if err := json.Unmarshal([]byte(output), &got); err != nil {
		t.Fatal(err)
	}
	want.Record, _ = d.GetProcess(t.Context(), "p")
	want.Events, _ = registry.Collect(t.Context(), func(ctx context.Context, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
		return d.EventsAfter(ctx, "p", 0, page)
	})
	if len(got.Events) != registry.DefaultPageSize+2 || !reflect.DeepEqual(got.Events, want.Events) {
		t.Errorf("%d events came back, the first as %+v", len(got.Events), got.Events[0])
	}
	if ui.JSON(got.Record) != ui.JSON(want.Record) || got.Record.Life != want.Record.Life || len(got.Record.Runs.FailingSteps) != 1 {
		t.Errorf("the record came back as %s", ui.JSON(got.Record))
	}
}

// meddler calls a function after each read of events, to simulate concurrent writes.
type meddler struct {
	remote.Server
	after func()
}

func (m meddler) EventsAfter(ctx context.Context, id string, after uint64, page registry.PageRequest) (registry.Page[registry.ProcessEvent], error) {
	defer m.after()
	return m.Server.EventsAfter(ctx, id, after, page)
}

func TestJobHistory_ReadsOneGeneration(t *testing.T) {
	restart := func(d *desk, read int) {
		_, err := d.AppendEvent(d.t.Context(), "p", registry.CancelRequest("p", nil), nil)
		if err == nil {
			_, err = d.ContinueProcess(d.t.Context(), "p", rules.ContinuationOf(registry.BulkSpec{Action: registry.BulkRestart}))
		}
		if err != nil {
			d.t.Fatal(err)
		}
		d.record("p", result("new", "1"), result("newer", "1"))
	}
	step := func(d *desk, read int) { d.record("p", result(journal.Path(ui.Number(uint64(read))), "1")) }
	for name, c := range map[string]struct {
		change func(d *desk, read int)
		times  int
		want   string // the names of the entries
	}{
		"a step completes":  {step, 1, "old 1"},
		"steps never stop":  {step, 99, "old 1 2 3 4"},
		"a restart":         {restart, 1, "new newer"},
		"constant restarts": {restart, 99, ""},
	} {
		t.Run(name, func(t *testing.T) {
			d, reads := newDesk(t), 0
			d.job("p", result("old", "1"))
			d.server = meddler{d, func() {
				reads++
				if reads <= c.times {
					c.change(d, reads)
				}
			}}
			out := d.run("job", "history", "p", "--output", "json")
			var history journal.History
			if out.code == cmdline.ExitOK {
				history = decode[journal.History](t, out.stdout)
			}
			var names []string
			for i := range history.Events {
				names = append(names, journal.Parse(&history.Events[i]).Name)
			}
			if got := strings.Join(names, " "); got != c.want || (out.code != cmdline.ExitOK) != (c.want == "") {
				t.Fatalf("the history has %q: %s", got, out.stderr)
			}
			if now, _ := d.GetProcess(t.Context(), "p"); c.times == 1 && history.Record.Revision != now.Revision {
				t.Errorf("the record has revision %d of %d", history.Record.Revision, now.Revision)
			}
		})
	}
}

func TestJobCommands_ShowFailingStep(t *testing.T) {
	d := newDesk(t)
	d.job("p")
	lease := d.next()[0].Lease
	d.job("healthy")
	d.record("p", chargeFailed, journal.Entry{Kind: journal.KindWarning, Error: &journal.Error{Message: "the step audit is no longer called"}})
	d.must("lease", "park", "p", "--lease-token", lease.LeaseToken, "--after", "1m")

	const failure = "order/charge, attempt 2: bank_down: no route"
	d.sees("process get p", "failing step 1970-01-01 00:16:40.001 UTC "+failure,
		"status backing off waiting for retry of order/charge at 1970-01-01 00:17:40.002 UTC", "warning the step audit is no longer called")
	for _, filter := range []string{"--stuck", "--code bank_down"} {
		if output := d.sees("process list "+filter, "FAILING STEP", "retry of order/charge at", failure); strings.Contains(output, "healthy") {
			t.Errorf("%s lists a healthy job:\n%s", filter, output)
		}
	}
	d.sees("queue", "order 1 0 1 1 ")
	d.sees("process release --kind order --dry-run", "1 order: bank_down")

	d.must("process", "cancel", "p")
	if output := d.sees("process get p", "warning the step audit"); strings.Contains(output, "failing step") {
		t.Errorf("a finished job has a failing step:\n%s", output)
	}
}
