//go:build slow

package chaos

import (
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/probe"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestScheduledJobsAreRecognizedByKindAndID(t *testing.T) {
	s := schedules{"report": {"nightly"}}
	for job, want := range map[[2]string]bool{
		{"report", "nightly-20260131T030000Z"}:        true,
		{"report", "nightly-20260131T030000Z-report"}: true,
		{"report", "nightly-20260131T030000Z-child"}:  false,
		{"report", "by-hand"}:                         false,
		{"mail", "nightly-20260131T030000Z"}:          false,
	} {
		var record registry.ProcessRecord
		record.Identity.Kind, record.ID = job[0], job[1]
		if s.created(&record) != want {
			t.Errorf("%v: want %v", job, want)
		}
	}
}

// submit adds a completed job with the input of the child in plain.
func (s *story) submit(w *worker, id string) *job {
	s.now += time.Millisecond
	s.record(s.now, w, probe.Report{Event: probe.Submitted, Job: id})
	return s.addJob(id, "2", registry.StateCompleted)
}

// runScheduled lets worker b run a scheduled job for as long as during takes.
func (s *story) runScheduled(during func()) {
	s.scheduled = map[string]bool{"tick": true}
	s.now += time.Millisecond
	s.record(s.now, s.b, probe.Report{Event: probe.Granted, Job: "tick", FencingToken: 9, LeaseToken: "9"})
	during()
	s.now += time.Millisecond
	s.record(s.now, s.b, probe.Report{Event: probe.Released, Job: "tick", LeaseToken: "9"})
}

func TestSchedulesExcludeOnlyTheirOwnJobs(t *testing.T) {
	const uncounted = "note lost not known: 1 job (invoice) may come from scheduled jobs"
	for name, c := range map[string]struct {
		happens func(baseline, round *story)
		fails   bool
		want    string
	}{
		"another worker duplicates a child": {func(_, s *story) { s.runScheduled(func() { s.submit(s.a, "twin") }) }, true, "was submitted again as twin"},
		"a duplicate comes later":           {func(_, s *story) { s.runScheduled(func() {}); s.submit(s.b, "twin") }, true, "was submitted again as twin"},
		"a duplicate names its parent": {func(_, s *story) {
			s.runScheduled(func() { s.submit(s.b, "twin").Provenance.CausedBy = &registry.CausalRef{ProcessID: "j"} })
		}, true, "was submitted again as twin"},
		"a scheduled child in the baseline hides no duplicate": {func(baseline, s *story) {
			baseline.runScheduled(func() {
				baseline.record(baseline.now, baseline.b, probe.Report{Event: probe.Submitted, Job: "other"})
				baseline.addJob("other", "3", registry.StateCompleted).Provenance.CausedBy = &registry.CausalRef{ProcessID: "tick"}
			})
			s.submit(s.a, "twin")
		}, true, "was submitted again as twin"},
		"a child is lost":              {func(_, s *story) { s.runScheduled(func() {}); s.jobs = s.jobs[:1] }, true, "has 1 job, but 2 in the baseline [lost]"},
		"a scheduled job has a child":  {func(_, s *story) { s.runScheduled(func() { s.submit(s.b, "twin") }) }, false, uncounted},
		"it has one only in baseline":  {func(s, _ *story) { s.runScheduled(func() { s.submit(s.b, "twin") }) }, false, uncounted},
		"scheduled jobs are mentioned": {func(_, s *story) { s.runScheduled(func() {}) }, false, "created 1 job, checked only for payments and leases"},
		"its child has a child": {func(_, s *story) {
			s.runScheduled(func() { s.submit(s.b, "twin") })
			s.submit(s.a, "grandchild").Provenance.CausedBy = &registry.CausalRef{ProcessID: "twin"}
		}, false, "2 jobs (invoice) may come from scheduled jobs"},
		"its child is unfinished": {func(_, s *story) {
			s.runScheduled(func() { s.submit(s.b, "twin").Status = registry.ProcessStatus{State: registry.StateRunning} })
		}, false, "ran as the round ended"},
	} {
		t.Run(name, func(t *testing.T) {
			baseline, round := plain(0), plain(1)
			c.happens(baseline, round)
			v := verdictOf(Options{}, baseline, round)
			wantLine(t, v, c.want)
			if v.Failed() != c.fails {
				t.Errorf("failed is %v: %+v", v.Failed(), v.Lines())
			}
		})
	}
}
