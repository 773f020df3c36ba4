package jobapi

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// scheduleTTLMs lets several declarations fail before a schedule becomes inactive.
const scheduleTTLMs = 60_000

// ScheduleJobs implements [pb.JobsServer].
func (s *Service) ScheduleJobs(ctx context.Context, in *pb.ScheduleJobsRequest) (*pb.ScheduleJobsResponse, error) {
	if err := cmp.Or(rules.ValidateID("worker_id", in.WorkerId), rules.ValidateCount("schedules", len(in.Schedules), rules.MaxDeclared)); err != nil {
		return nil, err
	}
	var schedules []*jobs.Schedule
	for i, m := range in.Schedules {
		added, err := s.scheduleOf(m)
		if err != nil {
			return nil, errorAt("schedules", i, err)
		}
		var agree bool
		schedules, agree = jobs.MergeSchedule(schedules, added)
		if !agree {
			return nil, errorAt("schedules", i, invalid("name", "schedule %q is declared twice, with different values of missed or overlap", m.Name))
		}
	}
	out := new(pb.ScheduleJobsResponse)
	for _, schedule := range schedules {
		record, err := s.node.DeclareSchedule(ctx, registry.ScheduleDeclaration{Spec: schedule.Spec(), Worker: in.WorkerId, TTLMs: scheduleTTLMs})
		if err != nil {
			failed := *registry.AsError(err)
			failed.Message = fmt.Sprintf("schedule %q: %s", schedule.Key.Name, failed.Message)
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

func (s *Service) scheduleOf(m *pb.JobSchedule) (*jobs.Schedule, error) {
	job, err := s.registrationOf(m.Job, nil)
	if err = cmp.Or(rules.ValidateID("name", m.Name), err); err != nil {
		return nil, err
	}
	if m.Job.Id != "" || m.Job.NotBefore != nil || rules.Merges(&job) {
		return nil, invalid("job", "a scheduled job cannot have id, not_before, unique or debounce: the schedule names and times it, and has overlap")
	}
	schedule := jobs.NewSchedule(m.Name, m.Cron, job)
	schedule.Overlap = registry.ScheduleOverlap(min(uint32(m.Overlap), math.MaxUint8))
	if m.Missed != nil {
		schedule.Missed = *m.Missed
	}
	return schedule, nil
}
