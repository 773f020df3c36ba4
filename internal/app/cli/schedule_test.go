package cli

import (
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/app/cli/ui"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestScheduleCommands(t *testing.T) {
	d := newDesk(t)
	schedule := func(args ...string) registry.ScheduleRecord {
		t.Helper()
		return decode[registry.ScheduleRecord](t, d.must(append(append([]string{"schedule"}, args...), "--output", "json")...))
	}
	if text := d.must("schedule", "list", "--output", "json"); text != "[]\n" {
		t.Errorf("an empty list is %q", text)
	}
	set := schedule("set", "reports", "--cron", "TZ=Europe/Berlin 30 7 * * 1-5", "--kind", "report", "--input", `"yesterday"`, "--max-failures", "3")
	first := set.Spec.Jobs[0].Registration
	if set.Name != "reports" || set.Kind != "report" || string(first.Input.Metadata) != `"yesterday"` || first.Policy.MaxFailures != 3 || set.Spec.Missed != nil && *set.Spec.Missed != registry.DefaultMissed {
		t.Errorf("set: %+v", set)
	}
	if !strings.Contains(set.SetBy.Name, "@") || !set.SetBy.Unverified {
		t.Errorf("it was set by %+v", set.SetBy)
	}
	// What is not given stays.
	changed := schedule("set", "reports", "--cron", "0 6 * * *", "--missed", "0", "--overlap", "skip")
	if job := changed.Spec.Jobs[0]; job.Times != "0 6 * * *" || ui.JSON(job.Registration) != ui.JSON(first) || *changed.Spec.Missed != 0 || changed.Spec.Overlap != registry.OverlapSkip {
		t.Errorf("changed: %+v", changed)
	}
	if paused := schedule("pause", "reports", "--reason", "month end"); paused.Paused == nil || paused.Paused.Reason != "month end" || paused.Paused.By != set.SetBy {
		t.Errorf("paused: %+v", paused.Paused)
	}
	job := d.shown("schedule", "run", "reports")
	if !strings.HasPrefix(job.ID, "reports-by-hand-") {
		t.Errorf("the job by hand is %s", job.ID)
	}
	text := d.must("schedule", "list")
	for _, part := range []string{"reports", "0 6 * * *", "paused by ", "(not verified)", "1970-01-01 ", "running"} {
		if !strings.Contains(text, part) {
			t.Errorf("the list has no %q:\n%s", part, text)
		}
	}
	if text := d.must("schedule", "show", "reports"); !strings.Contains(text, job.ID) || !strings.Contains(text, "month end") {
		t.Errorf("shown:\n%s", text)
	}
	if resumed := schedule("resume", "reports"); resumed.Paused != nil || resumed.NextMs == 0 {
		t.Errorf("resumed: %+v", resumed)
	}
	refused := func(code int, part string, args ...string) {
		t.Helper()
		if got := d.run(args...); got.code != code || !strings.Contains(got.stderr, part) {
			t.Errorf("%q ends with %d and %q", args, got.code, got.stderr)
		}
	}
	// Two kinds have one name.
	schedule("set", "reports", "--cron", "@every 1h", "--kind", "other")
	refused(2, "--kind", "schedule", "show", "reports")
	d.must("schedule", "remove", "reports", "--kind", "other")
	for _, want := range []string{"deleted schedule reports", "nothing was removed"} {
		if text := d.must("schedule", "remove", "reports"); !strings.Contains(text, want) {
			t.Errorf("remove says %q, want %q", text, want)
		}
	}
	refused(1, "schedule list", "schedule", "show", "reports")
	refused(2, "--cron and --kind", "schedule", "set", "reports", "--cron", "0 6 * * *")
	refused(1, `invalid minute "61"`, "schedule", "set", "reports", "--cron", "61 * * * *", "--kind", "report")
}
