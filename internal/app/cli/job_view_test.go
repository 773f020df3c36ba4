package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/work"
)

func (d *desk) turn(id string, options ...work.Option) {
	d.t.Helper()
	if _, err := work.Submit(d.t.Context(), d.Registry, "turn", nil, append(options, work.ID(id))...); err != nil {
		d.t.Fatal(err)
	}
}

// runOnce claims a job and releases it. failure is nil for a run that only wakes up.
func (d *desk) runOnce(id string, failure *registry.RunFailure) {
	d.t.Helper()
	d.nowMs += 60_000 // past any backoff
	worker := registry.LeaseOwnerIdentity{OwnerID: "w", IncarnationID: "1", Liveness: registry.LeaseOwnerLiveness{Kind: registry.LivenessOpaque}}
	claims, err := d.ClaimNext(d.t.Context(), registry.ClaimNextRequest{Owner: worker, TTLMs: 60_000, Limit: 1, Kinds: []string{"turn"}})
	if err == nil {
		err = d.ReleaseForRetry(d.t.Context(), registry.ProcessLeaseCompletion{ProcessID: id, LeaseToken: claims[0].Lease.LeaseToken}, registry.Retry{Failure: failure})
	}
	if err != nil {
		d.t.Fatal(err)
	}
}

func TestJobGet_PrintsTheView(t *testing.T) {
	d := newDesk(t)
	view := func(id string) registry.ProcessView {
		return *decode[registry.ProcessRecord](t, d.must("job", "get", id, "--output", "json")).View
	}
	d.turn("a", work.Serial("chat"))
	d.runOnce("a", nil)
	d.runOnce("a", &registry.RunFailure{Code: "down", Message: "no model"})
	if got := view("a"); got.Attempts != 1 || got.Failing != "attempt" || got.Blocking {
		t.Errorf("alone with its key: %+v", got)
	}
	d.sees("job get a", "error down: no model kind turn", "attempts 1")

	d.turn("b", work.Serial("chat"))
	d.turn("c", work.Serial("chat"))
	if a, c := view("a"), view("c"); !a.Blocking || a.Blocked || !c.Blocked || c.Blocking {
		t.Errorf("the holder: %+v, the last: %+v", a, c)
	}
	d.sees("job list", "its turn after b, blocked by failing a")

	d.runOnce("a", nil)
	if a, c := view("a"), view("c"); a.Attempts != 2 || a.Failing != "" || a.Blocking || c.Blocked {
		t.Errorf("after the recovery, the holder: %+v, the last: %+v", a, c)
	}
	if output := d.sees("job get a", "attempts 2"); strings.Contains(output, "\nerror") {
		t.Errorf("the error is out of date:\n%s", output)
	}
}

func TestJobList_ByKey(t *testing.T) {
	d := newDesk(t)
	keys := map[string]work.Option{"s": work.Serial("s"), "u": work.Unique("u"), "d": work.Debounce("d", time.Hour), "l": work.LimitKeys("l")}
	for key, option := range keys {
		d.turn("job-"+key, option, work.Label("user", "ada"))
	}
	for key := range keys {
		if output := d.sees("job list --key "+key, key+", user=ada"); strings.Count(output, "job-") != 1 {
			t.Errorf("--key %s lists:\n%s", key, output)
		}
	}
	if got := d.runWith("", "job", "cancel", "--kind", "turn", "--key", ""); got.code != 2 {
		t.Errorf("an empty key: %+v", got)
	}
}
