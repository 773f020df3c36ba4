package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

// TestJobCommands_FindAndRetryStuckJobs lists stuck processes, force-releases a lease and retries.
func TestJobCommands_FindAndRetryStuckJobs(t *testing.T) {
	d := newDesk(t)
	d.register("fine")
	d.register("hangs")
	if text := d.must("process", "list", "--stuck"); text != "no processes match\n" {
		t.Errorf("without any trouble: %s", text)
	}
	claim := d.must("lease", "claim", "hangs", "--owner", "w", "--ttl", "1h", "--output", "json")
	if text := d.must("lease", "list"); !strings.Contains(text, "hangs") || strings.Contains(text, "fine") {
		t.Errorf("lease list: %s", text)
	}
	d.must("lease", "release", "hangs", "--force", "--failure", "its host hangs")
	if text := d.must("lease", "list"); text != "no leases\n" {
		t.Errorf("after it was released: %s", text)
	}
	record, err := d.GetProcess(t.Context(), "hangs")
	if err != nil || record.Runs.LastFailure == nil || record.Runs.LastFailure.Message != "its host hangs" {
		t.Errorf("the reason is not kept: %+v, %v (claimed %s)", record.Runs, err, claim)
	}
	if text := d.must("process", "list", "--stuck"); !strings.Contains(text, "hangs") || strings.Contains(text, "fine") {
		t.Errorf("what is stuck: %s", text)
	}

	d.must("process", "update", "hangs", "--after", "1h")
	d.must("process", "retry", "hangs")
	if record, err = d.GetProcess(t.Context(), "hangs"); err != nil || record.Runs.NotBeforeMs != 0 {
		t.Errorf("it still waits: %+v, %v", record.Runs, err)
	}
	d.must("process", "complete", "fine", "--result", `{"type":"failure","class":"execution","code":"c","message":"m"}`)
	again := decode[registry.ProcessRecord](t, d.must("process", "retry", "fine", "--output", "json"))
	if again.ID == "fine" || again.Status.State != registry.StateRunning || again.Provenance.CausedBy == nil || again.Provenance.CausedBy.ProcessID != "fine" {
		t.Errorf("the new one: %+v", again)
	}
}

func TestJobRetry_IsIdempotent(t *testing.T) {
	d := newDesk(t)
	retry := func(args ...string) registry.ProcessRecord {
		t.Helper()
		return decode[registry.ProcessRecord](t, d.must(append([]string{"process", "retry", "--output", "json"}, args...)...))
	}
	end := func(id, output string) { d.must("process", "complete", id, "--result", output) }
	const success, failure = `{"type":"success","value":1}`, `{"type":"failure","class":"execution","code":"c","message":"m"}`

	d.register("p")
	end("p", failure)
	first := retry("p")
	if again := retry("p"); again.ID != first.ID {
		t.Errorf("while %s runs, a second retry shows %s", first.ID, again.ID)
	}
	if got := d.run("process", "retry", "p"); !strings.Contains(got.stderr, "--again") || !strings.Contains(got.stdout, first.ID) {
		t.Errorf("nobody is told why: %+v", got)
	}
	other := retry("p", "--again")
	if other.ID == first.ID || other.Provenance.CausedBy.ProcessID != "p" {
		t.Errorf("--again shows %+v", other)
	}
	end(other.ID, failure)
	end(first.ID, failure)
	second := retry(first.ID)
	if second.ID == first.ID || second.ID == other.ID || second.Status.State != registry.StateRunning {
		t.Errorf("after both have failed, a retry shows %+v", second)
	}
	if again := retry("p"); again.ID != second.ID {
		t.Errorf("while the retry of the retry runs, the first process gets %s", again.ID)
	}
	end(second.ID, success)
	if again := retry("p"); again.ID != second.ID {
		t.Errorf("%s has succeeded, and a retry shows %s", second.ID, again.ID)
	}
	// A successful process is copied every time that --again is passed.
	if one, two := retry(second.ID, "--again"), retry(second.ID, "--again"); one.ID == two.ID || one.ID == second.ID {
		t.Errorf("a completed process was run again as %s and %s", one.ID, two.ID)
	}

	d.register("pruned")
	end("pruned", failure)
	old := retry("pruned")
	d.nowMs++
	d.must("process", "prune", "--older-than", "0s", "--yes")
	end(old.ID, success)
	d.register("pruned")
	end("pruned", failure)
	if fresh := retry("pruned"); fresh.ID == old.ID || fresh.Status.State != registry.StateRunning {
		t.Errorf("a retry shows the success of an earlier process of the same id: %+v", fresh)
	}
}

const retryFailure = `{"type":"failure","class":"execution","code":"c","message":"m"}`

func TestJobRetry_ShowsTheContinuedOriginal(t *testing.T) {
	d := newDesk(t)
	d.register("p")
	d.must("process", "complete", "p", "--result", retryFailure)
	d.must("process", "retry", "p", "--output", "json")
	d.must("process", "complete", "p-retry-1", "--result", retryFailure)
	d.must("process", "continue", "p", "--output", "json")
	wantOriginal := func(id string) {
		t.Helper()
		if got := decode[registry.ProcessRecord](t, d.must("process", "retry", id, "--output", "json")); got.ID != "p" {
			t.Errorf("the retry of %s is %s", id, got.ID)
		}
	}
	wantOriginal("p-retry-1")
	d.must("process", "complete", "p", "--result", `{"type":"success","value":1}`)
	wantOriginal("p-retry-1")
	for _, args := range [][]string{{"p", "--again"}, {"p-retry-1", "--again"}} {
		output := d.must(append([]string{"process", "retry", "--output", "json"}, args...)...)
		if got := decode[registry.ProcessRecord](t, output); got.Status.State != registry.StateRunning {
			t.Errorf("retry %s shows %+v, want a new copy", args, got)
		}
	}
}

// continuingDesk continues the process "p" just before each registration.
type continuingDesk struct{ *desk }

func (d continuingDesk) RegisterProcess(ctx context.Context, r registry.ProcessRegistration) (registry.ProcessRecord, error) {
	if _, err := d.ContinueProcess(ctx, "p", registry.Continuation{}); err != nil {
		return registry.ProcessRecord{}, err
	}
	return d.desk.RegisterProcess(ctx, r)
}

func TestJobRetry_IsOvertakenByAContinue(t *testing.T) {
	d := newDesk(t)
	d.register("p")
	d.must("process", "complete", "p", "--result", retryFailure)
	d.server = continuingDesk{d}
	if got := decode[registry.ProcessRecord](t, d.must("process", "retry", "p", "--output", "json")); got.ID != "p" {
		t.Errorf("%s runs beside the continued process", got.ID)
	}
}

func TestJobRetry_LongNumberIsStillChecked(t *testing.T) {
	for earlier, next := range map[string]string{"234567": "1", "99999": "0100000", "0100000": "0100001", "4294967296": "4294967297"} {
		t.Run(earlier, func(t *testing.T) {
			d := newDesk(t)
			d.register("p")
			d.must("process", "complete", "p", "--result", retryFailure)
			original, err := d.GetProcess(t.Context(), "p")
			if err != nil {
				t.Fatal(err)
			}
			copied := original.ProcessRegistration
			copied.ID, copied.EventTypes = "p-retry-"+earlier, nil
			copied.Provenance.CausedBy = &registry.CausalRef{Kind: registry.CausalProcess, ProcessID: "p"}
			if _, err := d.RegisterProcess(t.Context(), copied); err != nil {
				t.Fatal(err)
			}
			d.must("process", "complete", copied.ID, "--result", retryFailure)
			server := d.server
			d.server = continuingDesk{d}
			d.shows(t, "process retry p", `id p `)
			d.server = server
			d.must("process", "complete", "p", "--result", retryFailure)
			d.shows(t, "process retry p", `id p-retry-`+next+` `)
		})
	}
}

// failWith fails the job of a lease, and releases it.
func (d *desk) failWith(lease registry.ProcessLease) {
	d.t.Helper()
	d.must("process", "complete", lease.ProcessID, "--result", retryFailure, "--lease-token", lease.LeaseToken, "--fencing-token", fmt.Sprint(lease.FencingToken))
	d.must("lease", "release", lease.ProcessID, "--lease-token", lease.LeaseToken)
}

func TestJobRetry_Signals(t *testing.T) {
	d := newDesk(t)
	wantMessages := func(id string, want uint64) {
		t.Helper()
		if got, err := d.CountEventsThrough(t.Context(), id, "work.signal", registry.MaxEventSequence); got != want || err != nil {
			t.Errorf("%s has %d signals, want %d: %v", id, got, want, err)
		}
	}
	send := func(id string) {
		d.run("job", "submit", "chat", "--unique", "ann", "--signal", "message", "--signal-value", "1", "--id", id)
	}
	send("j")
	send("second")
	d.must("job", "signal", "j", "approve", "true")
	d.failWith(d.claim("j", "w"))
	d.shows(t, "job retry j", `unread signals \["approve"\] stay with j`)
	wantMessages("j-retry-1", 2)

	send("third")
	d.failWith(d.claim("j-retry-1", "w"))
	d.shows(t, "job retry j", `id j-retry-2 `)
	wantMessages("j-retry-2", 3)

	d.failWith(d.claim("j-retry-2", "w"))
	send("other")
	d.shows(t, "job retry j-retry-2", `unread signals \["message"\] stay with j-retry-2`)

	d.failWith(d.claim("other", "w"))
	d.shows(t, "job restart j", `discarded unread signals.*\["approve"\]`)
	wantMessages("j", 2)
}

func TestJobRetry_OnceStepOfACopy(t *testing.T) {
	d := newDesk(t)
	d.must("job", "submit", "a", "--id", "j")
	d.failWith(d.claim("j", "w"))
	d.shows(t, "job retry j", `id j-retry-1 `)
	lease := d.claim("j-retry-1", "w")
	if _, err := d.AcquirePermits(t.Context(), "j-retry-1", *lease.Fence(), []registry.PermitRequest{{Path: "wire", Run: 1, Once: true}}); err != nil {
		t.Fatal(err)
	}
	d.failWith(lease)
	for _, repair := range []string{"retry", "continue", "restart"} {
		if got := d.run("job", repair, "j"); !strings.Contains(got.stderr, "j-retry-1") || !strings.Contains(got.stderr, "--include-once") {
			t.Errorf("%s: %+v", repair, got)
		}
	}
	d.shows(t, "job continue j --include-once", `id j `)
}

func TestJobRetry_OnceChild(t *testing.T) {
	d := newDesk(t)
	d.child("", "run", nil)
	d.child("run", "order", named("order"))
	d.record("run", journal.Entry{Kind: journal.KindSpawn, Path: "order", Child: "order"})
	d.child("order", "pay", named("pay"), work.Once())
	lease := d.claim("pay", "w")
	if _, err := d.RecordFirstStarted(t.Context(), "pay", registry.ProcessStarted{Owner: lease.Owner, StartedAtMs: 1}, nil); err != nil {
		t.Fatal(err)
	}
	d.must("lease", "release", "pay", "--lease-token", lease.LeaseToken)
	d.succeed("pay")
	d.succeed("order")
	d.failBecause("run", "no")
	d.shows(t, "job restart run", `.pay. must start at most once.*--include-once`)
	d.shows(t, "job continue run --from order", `.pay. must start at most once.*--include-once`)
	d.shows(t, "job restart run --include-once --dry-run", `would start from the beginning`)
	d.shows(t, "job retry run --again", `at-most-once job .pay.*--include-once`)
	d.shows(t, "job retry run --again --include-once", `id run-retry-r`)
}

func TestJobRetry_OfASuccessfulJobNeedsAgain(t *testing.T) {
	d := newDesk(t)
	d.child("", "j", nil)
	d.succeed("j")
	if got := d.run("job", "retry", "j"); got.code == 0 {
		t.Errorf("the job is copied: %+v", got)
	}
	d.shows(t, "job retry j", `has succeeded.*job release.*--again`)
	d.shows(t, "job retry j --again", `caused by j`)
}
