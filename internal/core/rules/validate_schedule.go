package rules

import (
	"cmp"
	"fmt"
	"reflect"

	"github.com/holdfast-registry/holdfast/registry"
)

// longestRun is the longest suffix that a job ID adds to its schedule's name, excluding the kind.
const longestRun = "-by-hand-20060102T150405Z-"

// ValidateScheduleSpec checks a spec whose registrations are complete ([CompleteRegistration]). It
// parses neither cron expressions nor payload schemas.
func ValidateScheduleSpec(spec registry.ScheduleSpec) error {
	if count := len(spec.Jobs); count == 0 {
		return invalid("spec.jobs", "the schedule has no job: add one with a cron expression")
	} else if count > registry.MaxScheduledJobs {
		return tooLarge("spec.jobs", "jobs", registry.MaxScheduledJobs, count)
	}
	if spec.Missed != nil && *spec.Missed > registry.MaxMissed {
		return overLimit("spec.missed", registry.MaxMissed, *spec.Missed)
	}
	if spec.Overlap != 0 && !spec.Overlap.Known() {
		return invalid("spec.overlap", "the overlap is unknown: give start, skip or wait")
	}
	size, first := 0, &spec.Jobs[0].Registration
	for i := range spec.Jobs {
		job := spec.Jobs[i]
		field := fmt.Sprintf("spec.jobs[%d]", i)
		r := job.Registration
		switch {
		case r.ID != first.ID || r.Identity.Kind != first.Identity.Kind:
			return invalid(field+".registration", "job %d of schedule `%s` has a different id or kind than the first job: all jobs must share the schedule's name and kind", i, first.ID)
		case r.Parent != nil:
			return invalid(field+".registration.parent", "a scheduled job cannot have a parent")
		case r.LargeInput != nil:
			return invalid(field+".registration.large_input", "a scheduled job cannot have a large input: let its first step fetch the data")
		case Merges(&r):
			return invalid(field+".registration", "a scheduled job cannot have a unique or debounce key: use the overlap policy skip or wait")
		case spec.Overlap > registry.OverlapStart && !reflect.DeepEqual(r.Serial, first.Serial):
			return invalid(field+".registration.serial", "the jobs of schedule `%s` must not overlap, so they need the same serial key or none", first.ID)
		case r.NotBefore != registry.Moment{}:
			return invalid(field+".registration.not_before", "a scheduled job must not set not_before: its cron expression determines when it runs")
		}
		if err := cmp.Or(ValidateID("name", r.ID), validateText(field+".times", job.Times, registry.MaxTimesBytes)); err != nil {
			return err
		}
		r.ID += longestRun + r.Identity.Kind
		if err := ValidateRegistration(r); err != nil {
			return err
		}
		size += RegistrationBytes(&r)
	}
	if size > registry.MaxScheduleBytes {
		return tooLarge("spec", "bytes", registry.MaxScheduleBytes, size)
	}
	return nil
}

// ValidateDeclaration checks a declaration, except for its spec.
func ValidateDeclaration(d registry.ScheduleDeclaration) error {
	if d.TTLMs < registry.MinScheduleTTLMs || d.TTLMs > registry.MaxScheduleTTLMs {
		return invalid("ttl_ms", "ttl_ms is %d: give %d to %d", d.TTLMs, registry.MinScheduleTTLMs, registry.MaxScheduleTTLMs)
	}
	return validateName("worker", d.Worker, registry.MaxStringBytes)
}
