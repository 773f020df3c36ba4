package jobs

import (
	"cmp"

	"github.com/holdfast-registry/holdfast/registry"
)

// Schedule has the cron expressions and jobs that are declared under one name and kind.
type Schedule struct {
	Key     registry.ScheduleKey
	Jobs    []registry.ScheduledJob
	Missed  uint64
	Overlap registry.ScheduleOverlap
}

// NewSchedule returns a schedule with the default policies that creates the job at the given times.
func NewSchedule(name, times string, job registry.ProcessRegistration) *Schedule {
	job.ID, job.NotBefore = name, registry.Moment{} // the schedule names and times its jobs
	return &Schedule{
		Key:    registry.ScheduleKey{Name: name, Kind: job.Identity.Kind},
		Jobs:   []registry.ScheduledJob{{Times: times, Registration: job}},
		Missed: registry.DefaultMissed,
	}
}

// MergeSchedule adds a schedule to a list, or its jobs to an earlier one with the same name and kind.
// ok is false if the two have different policies.
func MergeSchedule(schedules []*Schedule, added *Schedule) (_ []*Schedule, ok bool) {
	for _, s := range schedules {
		if s.Key == added.Key {
			s.Jobs = append(s.Jobs, added.Jobs...)
			return schedules, s.Missed == added.Missed && cmp.Or(s.Overlap, registry.OverlapStart) == cmp.Or(added.Overlap, registry.OverlapStart)
		}
	}
	return append(schedules, added), true
}

// Spec returns the schedule as a registry stores it. It omits the default of Missed, so that workers
// of all languages and versions declare the same spec.
func (s *Schedule) Spec() registry.ScheduleSpec {
	spec := registry.ScheduleSpec{Jobs: s.Jobs, Overlap: s.Overlap}
	if s.Missed != registry.DefaultMissed {
		spec.Missed = new(s.Missed)
	}
	return spec
}
