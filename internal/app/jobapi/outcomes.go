package jobapi

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// submitIndependently gives each job the outcome that a request of its own would have had.
func (s *Service) submitIndependently(ctx context.Context, specs []*pb.JobSpec) []*pb.JobOutcome {
	outcomes := make([]*pb.JobOutcome, len(specs))
	registrations := make([]registry.ProcessRegistration, 0, len(specs))
	var valid []*pb.JobOutcome
	for i, spec := range specs {
		outcomes[i] = &pb.JobOutcome{Index: uint32(i)}
		job, err := s.validRegistrationOf(spec)
		if err != nil {
			outcomes[i].Error = wire.ErrorToPB(errorAt("jobs", 0, err))
			continue
		}
		registrations = append(registrations, job)
		valid = append(valid, outcomes[i])
	}
	submitted, errs := jobs.SubmitEach(ctx, s.node, registrations)
	var room budget
	for i, outcome := range valid {
		if errs[i] != nil {
			outcome.Error = wire.ErrorToPB(errs[i])
			continue
		}
		job := s.submittedJob(ctx, &submitted[i], 0, jobWithResult)
		if !room.take(proto.Size(job)) && (job.Result != nil || job.Error != nil) {
			job.Result, job.Error = nil, nil
			outcome.ResultOmitted = true
		}
		outcome.Job = job
	}
	return outcomes
}

// AwaitJobs implements [pb.JobsServer]. The wait ends for the same reasons as in [Service.await].
func (s *Service) AwaitJobs(ctx context.Context, in *pb.AwaitJobsRequest) (*pb.AwaitJobsResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if s.skipper != nil {
		// Time would be skipped for one job before the caller of another has seen its result.
		return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "this cluster skips time: call AwaitJob for each job")
	}
	if err := cmp.Or(rules.ValidateCount("job_ids", len(in.JobIds), rules.MaxAwaited), checkWait(in.WaitMs)); err != nil {
		return nil, err
	}
	deposed := s.node.LeaderChanged()
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	changed, unread := make(chan struct{}, 1), make([]atomic.Bool, len(in.JobIds))
	for i, id := range in.JobIds {
		unread[i].Store(true)
		unfollow := s.node.FollowProcess(id, func() {
			unread[i].Store(true)
			notify(changed)
		})
		defer unfollow()
	}
	timeout := time.NewTimer(time.Duration(in.WaitMs) * time.Millisecond)
	defer timeout.Stop()
	for {
		outcomes := s.readOutcomes(ctx, in.JobIds, unread)
		if s.node.CheckToken(ctx) != nil {
			return new(pb.AwaitJobsResponse), nil
		}
		if len(outcomes) > 0 {
			return &pb.AwaitJobsResponse{Outcomes: outcomes}, nil
		}
		select {
		case <-changed:
			continue
		case <-deposed:
		case <-timeout.C:
		case <-ctx.Done():
		}
		return new(pb.AwaitJobsResponse), nil
	}
}

// readOutcomes reads the jobs that are marked as unread, and returns the outcomes that fit into a response.
func (s *Service) readOutcomes(ctx context.Context, ids []string, unread []atomic.Bool) (outcomes []*pb.JobOutcome) {
	var room budget
	for i, id := range ids {
		if !unread[i].Swap(false) {
			continue
		}
		outcome := s.readOutcome(ctx, id)
		if outcome == nil {
			continue
		}
		if !room.take(proto.Size(outcome)) {
			break
		}
		outcome.Index = uint32(i)
		outcomes = append(outcomes, outcome)
	}
	return outcomes
}

// readOutcome returns nil for an unfinished job.
func (s *Service) readOutcome(ctx context.Context, id string) *pb.JobOutcome {
	if err := rules.ValidateID("job_id", id); err != nil {
		return &pb.JobOutcome{Error: wire.ErrorToPB(err)}
	}
	switch record, err := s.node.GetProcess(ctx, id); {
	case err != nil:
		return &pb.JobOutcome{Error: wire.ErrorToPB(err)}
	case record.Status.State.Terminal():
		return &pb.JobOutcome{Job: jobWithResult(&record)}
	}
	return nil
}
