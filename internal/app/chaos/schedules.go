package chaos

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// schedules holds the names of a round's schedules, by job kind. A longer round has more scheduled
// jobs, so they cannot be compared with the baseline.
type schedules map[string][]string

// created reports whether a schedule created the job. Other jobs may have the same kind.
func (s schedules) created(job *registry.ProcessRecord) bool {
	// The kind is appended to an ID that a job of another kind has taken.
	for id, more := job.ID, true; more; id, more = strings.CutSuffix(id, "-"+job.Identity.Kind) {
		for _, name := range s[job.Identity.Kind] {
			if _, ok := cron.TimeOf(id, name); ok {
				return true
			}
		}
	}
	return false
}

// scheduleOffspring returns the IDs of the jobs that may descend from a scheduled job. A job need
// not name its parent. If it does not, the parent may be any job that its submitter was running.
func (h *history) scheduleOffspring() map[string]bool {
	offspring, parents := make(map[string]bool), h.parents()
	if len(h.scheduled) == 0 {
		return offspring
	}
	var suspects []*attempt
	for id := range h.scheduled {
		suspects = append(suspects, h.byJob[id]...)
	}
	// In order of submission, parents precede their children.
	for _, id := range slices.SortedFunc(maps.Keys(h.byWorker), func(a, b string) int { return cmp.Compare(h.byWorker[a].at, h.byWorker[b].at) }) {
		submit, parent := h.byWorker[id], parents[id]
		running := func(a *attempt) bool {
			end := cmp.Or(a.handler.to, a.released)
			return a.worker == submit.worker && a.granted <= submit.at && (end == 0 || submit.at <= end)
		}
		if !h.scheduled[id] && (h.scheduled[parent] || offspring[parent] || parent == "" && slices.ContainsFunc(suspects, running)) {
			offspring[id], suspects = true, append(suspects, h.byJob[id]...)
		}
	}
	return offspring
}

// scheduleNotes says which jobs the checks left out because of schedules.
func scheduleNotes(rounds []*history) (found []Finding) {
	scheduled, offspring, kinds := 0, 0, make(map[string]bool)
	for _, h := range rounds {
		scheduled += len(h.scheduled)
		ids := h.scheduleOffspring()
		for _, j := range h.jobs {
			if ids[j.ID] {
				offspring, kinds[cmp.Or(j.Identity.Kind, noKind)] = offspring+1, true
			}
		}
	}
	if scheduled > 0 {
		found = append(found, note(checkCoverage, "schedules", "created %s, checked only for payments and leases", counted(scheduled, "job")))
	}
	if offspring > 0 {
		for _, check := range []Check{checkLost, checkSubmittedTwice} {
			found = append(found, unknownNote(check, string(check), "%s (%s) may come from scheduled jobs, so only the others were counted",
				counted(offspring, "job"), some(slices.Sorted(maps.Keys(kinds)))))
		}
	}
	return found
}
