package jobs

import (
	"testing"

	"github.com/holdfast-registry/holdfast/registry"
)

func TestMergeSchedule(t *testing.T) {
	for name, test := range map[string]struct {
		change    func(*Schedule)
		schedules int
		ok        bool
	}{
		"same name and kind":       {func(*Schedule) {}, 1, true},
		"explicit default overlap": {func(s *Schedule) { s.Overlap = registry.OverlapStart }, 1, true},
		"other overlap":            {func(s *Schedule) { s.Overlap = registry.OverlapSkip }, 1, false},
		"other missed":             {func(s *Schedule) { s.Missed = 0 }, 1, false},
		"other kind":               {func(s *Schedule) { s.Key.Kind, s.Missed = "other", 0 }, 2, true},
	} {
		t.Run(name, func(t *testing.T) {
			job := New("report", registry.JSON("1"), 1)
			added := NewSchedule("nightly", "@hourly", job)
			test.change(added)
			merged, ok := MergeSchedule([]*Schedule{NewSchedule("nightly", "@daily", job)}, added)
			if len(merged) != test.schedules || ok != test.ok {
				t.Fatalf("got %d schedules and %v, want %d and %v", len(merged), ok, test.schedules, test.ok)
			}
			if spec := merged[0].Spec(); len(merged) == 1 && (len(spec.Jobs) != 2 || spec.Jobs[1].Times != "@hourly" || spec.Missed != nil) {
				t.Errorf("got the spec %+v, want both jobs and no Missed", spec)
			}
		})
	}
}
