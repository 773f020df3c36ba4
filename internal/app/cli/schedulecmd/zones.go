package schedulecmd

import (
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/cron"
	"github.com/holdfast-registry/holdfast/registry"
)

// scheduleWarnings returns a schedule's warnings, including those that an older node does not give.
func scheduleWarnings(r *registry.ScheduleRecord) []string {
	if len(r.Warnings) > 0 {
		return r.Warnings
	}
	var warnings []string
	for _, job := range r.Spec.Jobs {
		if warning := cron.Warning(job.Times); warning != "" && !slices.Contains(warnings, warning) {
			warnings = append(warnings, warning)
		}
	}
	return warnings
}

// zoneOf returns the time zone in which to show a schedule's times. That is UTC if the schedule has
// newer rules than this binary, which might show the wrong local time.
func zoneOf(r *registry.ScheduleRecord) *time.Location {
	if len(r.Spec.Jobs) == 0 || r.TZData != "" && r.TZData > cron.Embedded().Version {
		return time.UTC
	}
	return cron.Zone(r.Spec.Jobs[0].Times)
}
