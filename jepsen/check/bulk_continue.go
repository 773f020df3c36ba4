package check

import (
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/jepsen/history"
	"github.com/holdfast-registry/holdfast/registry"
)

// checkRepair holds the lives of the jobs against the bulks, on the clock of the cluster. Side
// effects are counted by jobModel, through all lives of a job. Spec A32, A33.
func checkRepair(v *view) (violations []Violation, checked, undecided string) {
	records := make(map[string]*registry.ProcessRecord)
	for _, j := range v.Jobs {
		if j.Record != nil {
			records[j.ID] = j.Record
			for _, b := range v.Bulks {
				violations = append(violations, judgeBulk(b, j.Record)...)
			}
		}
	}
	for _, b := range v.Bulks {
		if b.State != registry.BulkDone {
			violations = append(violations, violated(BulksMissNone, "a bulk operation did not finish: %s", jsonText(b)))
		}
	}
	repaired := make(map[string]bool)
	for _, a := range v.Attempts {
		switch r := records[a.Job]; {
		case r == nil:
		case a.Life == r.Life:
			if len(r.PastLives) > 0 && a.Return == history.Completed {
				repaired[a.Job] = true
			}
		case len(r.PastLives) < registry.MaxPastLives && !slices.ContainsFunc(r.PastLives, func(l registry.PastLife) bool { return l.Life == a.Life }):
			violations = append(violations, violated(ContinuedOnce, "%+v belongs to none of the generations %+v", a, r.PastLives))
		}
	}
	checked = fmt.Sprintf("%d bulk operations, %d jobs completed in a later generation", len(v.Bulks), len(repaired))
	if len(repaired) == 0 || len(v.Bulks) == 0 {
		checked, undecided = v.untested("no bulk operation repaired a job")
	}
	return violations, checked, undecided
}

// judgeBulk judges one job. A life that ended in the millisecond in which the bulk began may be
// in its list or not. Another bulk may have been the first to continue a listed life.
func judgeBulk(b registry.BulkRecord, r *registry.ProcessRecord) (violations []Violation) {
	listed := func(code string, endedMs uint64) bool { return code == history.ProviderDown && endedMs < b.BeganAtMs }
	missed := r.Status.AwaitOutput != nil && listed(r.Status.AwaitOutput.Code, r.EndedAtMs)
	continued := 0
	for _, life := range r.PastLives {
		missed = missed || listed(life.Code, life.EndedAtMs) && life.ContinuedAtMs > b.EndedAtMs
		if life.Bulk != b.ID {
			continue
		}
		continued++
		if continued > 1 || life.Code != history.ProviderDown || life.EndedAtMs > b.BeganAtMs {
			violations = append(violations, violated(ContinuedOnce, "%s had the generations %+v; bulk operation: %s", r.ID, r.PastLives, jsonText(b)))
		}
	}
	if missed && b.State == registry.BulkDone {
		violations = append(violations, violated(BulksMissNone, "%s has been %s since %d, after the generations %+v; bulk operation: %s", r.ID, r.Status.State, r.EndedAtMs, r.PastLives, jsonText(b)))
	}
	return violations
}
