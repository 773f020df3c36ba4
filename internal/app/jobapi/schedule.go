package jobapi

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

// scheduleTTLMs lets several declarations fail before a schedule becomes inactive.
const scheduleTTLMs = 60_000

// ScheduleJobs implements [pb.JobsServer].
func (s *Service) ScheduleJobs(ctx context.Context, in *pb.ScheduleJobsRequest) (*pb.ScheduleJobsResponse, error) {
	if err := cmp.Or(rules.ValidateID("worker_id", in.WorkerId), rules.ValidateCount("schedules", len(in.Schedules), rules.MaxDeclared)); err != nil {
		return nil, err
	}
	var specs []registry.ScheduleSpec
	for i, schedule := range in.Schedules {
		spec, err := scheduleOf(schedule)
		if err == nil {
			specs, err = mergeSchedule(specs, spec)
		}
		if err != nil {
			return nil, errorAt("schedules", i, err)
		}
	}
	out := new(pb.ScheduleJobsResponse)
	for _, spec := range specs {
		record, err := s.node.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: spec, Worker: in.WorkerId, TTLMs: scheduleTTLMs})
		if err != nil {
			failed := *registry.AsError(err)
			failed.Message = fmt.Sprintf("schedule %q: %s", spec.Jobs[0].Registration.ID, failed.Message)
			return nil, &failed
		}
		for _, warning := range append(slices.Clip(record.Warnings), record.Problem) {
			if warning != "" {
				out.Warnings = append(out.Warnings, fmt.Sprintf("schedule %q: %s", record.Name, warning))
			}
		}
	}
	return out, nil
}

func scheduleOf(m *pb.JobSchedule) (spec registry.ScheduleSpec, err error) {
	job, err := registrationOf(m.Job, work.ID(m.Name))
	if err = cmp.Or(rules.ValidateID("name", m.Name), err); err != nil {
		return spec, err
	}
	if m.Job.Id != "" || m.Job.NotBefore != nil || rules.Merges(&job) {
		return spec, invalid("job", "a scheduled job cannot have id, not_before, unique or debounce: the schedule names and times it, and has overlap")
	}
	spec = registry.ScheduleSpec{Jobs: []registry.ScheduledJob{{Times: m.Cron, Registration: job}}, Overlap: registry.ScheduleOverlap(min(uint32(m.Overlap), math.MaxUint8))}
	// A Go worker omits the default, and must declare the same schedule.
	if m.Missed != nil && *m.Missed != registry.DefaultMissed {
		spec.Missed = m.Missed
	}
	return spec, nil
}

// mergeSchedule adds the job of a schedule to an earlier one with its name and kind, if there is one.
func mergeSchedule(specs []registry.ScheduleSpec, added registry.ScheduleSpec) ([]registry.ScheduleSpec, error) {
	job := &added.Jobs[0].Registration
	policy := func(spec *registry.ScheduleSpec) [2]uint64 {
		return [2]uint64{*cmp.Or(spec.Missed, new(uint64(registry.DefaultMissed))), uint64(cmp.Or(spec.Overlap, registry.OverlapStart))}
	}
	for i := range specs {
		if first := &specs[i].Jobs[0].Registration; first.ID != job.ID || first.Identity.Kind != job.Identity.Kind {
			continue
		}
		if policy(&specs[i]) != policy(&added) {
			return nil, invalid("name", "schedule %q is declared twice, with different values of missed or overlap", job.ID)
		}
		specs[i].Jobs = append(specs[i].Jobs, added.Jobs...)
		return specs, nil
	}
	return append(specs, added), nil
}
