package jobapi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// SubmitJobs implements [pb.JobsServer]. It validates all jobs before it submits any.
func (s *Service) SubmitJobs(ctx context.Context, in *pb.SubmitJobsRequest) (*pb.SubmitJobsResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if err := cmp.Or(rules.ValidateCount("jobs", len(in.Jobs), rules.MaxSubmitted), checkWait(in.WaitMs)); err != nil {
		return nil, err
	}
	if in.Independent {
		if in.WaitMs > 0 {
			return nil, invalid("wait_ms", "wait_ms cannot be combined with independent: call AwaitJobs afterwards")
		}
		return &pb.SubmitJobsResponse{Outcomes: s.submitIndependently(ctx, in.Jobs)}, nil
	}
	if in.WaitMs > 0 && len(in.Jobs) > 1 {
		return nil, invalid("wait_ms", "wait_ms is for a single job: call AwaitJob for each")
	}
	registrations := make([]registry.ProcessRegistration, len(in.Jobs))
	for i, spec := range in.Jobs {
		job, err := s.validRegistrationOf(spec)
		if err != nil {
			return nil, errorAt("jobs", i, err)
		}
		registrations[i] = job
	}
	build := func(i int) (registry.ProcessRegistration, error) { return registrations[i], nil }
	submitted, err := jobs.SubmitAll(ctx, s.node, len(registrations), jobs.DirectConcurrency, build)
	if err != nil {
		failed := *registry.AsError(err)
		// Other jobs of the request may have been stored.
		failed.Unknown = failed.Unknown || slices.ContainsFunc(submitted, func(job jobs.Submitted) bool { return job.ID != "" })
		return nil, &failed
	}
	convert := jobOf
	if len(submitted) == 1 {
		convert = jobWithResult
	}
	out := &pb.SubmitJobsResponse{Jobs: make([]*pb.Job, len(submitted))}
	for i := range submitted {
		out.Jobs[i] = s.submittedJob(ctx, &submitted[i], in.WaitMs, convert)
	}
	return out, nil
}

func (s *Service) validRegistrationOf(spec *pb.JobSpec) (registry.ProcessRegistration, error) {
	job, err := s.registrationOf(spec, nil)
	if err == nil {
		err = jobs.Validate(job)
	}
	if err == nil {
		err = jobs.Complete(&job)
	}
	return job, err
}

// submittedJob returns the current state of a job that the cluster has accepted.
func (s *Service) submittedJob(ctx context.Context, submitted *jobs.Submitted, waitMs uint64, convert func(*registry.ProcessRecord) *pb.Job) *pb.Job {
	record, err := s.await(ctx, submitted.ID, waitMs)
	if err != nil { // retention has deleted the job already, or the token was revoked after the commit
		return &pb.Job{Id: submitted.ID, Kind: submitted.Identity.Kind, State: pb.ProcessState_PROCESS_STATE_RUNNING, Duplicate: submitted.Duplicate}
	}
	job := convert(&record)
	job.Duplicate = submitted.Duplicate
	return job
}

func checkWait(ms uint64) error {
	if ms > registry.MaxClaimWaitMs {
		return invalid("wait_ms", "wait_ms is %d, and the limit is %d: call again to wait longer", ms, registry.MaxClaimWaitMs)
	}
	return nil
}

// AwaitJob implements [pb.JobsServer].
func (s *Service) AwaitJob(ctx context.Context, in *pb.AwaitJobRequest) (*pb.AwaitJobResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	if err := cmp.Or(rules.ValidateID("job_id", in.JobId), checkWait(in.WaitMs)); err != nil {
		return nil, err
	}
	if err := s.catchUp(ctx); err != nil {
		return nil, err
	}
	record, err := s.await(ctx, in.JobId, in.WaitMs)
	if err != nil {
		return nil, err
	}
	return &pb.AwaitJobResponse{Job: jobWithResult(&record)}, nil
}

// await returns a job once it has finished. It returns it unfinished when the time is up, when ctx is
// done, when the caller's token becomes invalid, or when the leader changes, because this node may then
// be cut off from the job's end.
func (s *Service) await(ctx context.Context, id string, waitMs uint64) (registry.ProcessRecord, error) {
	if waitMs == 0 {
		return s.node.GetProcess(ctx, id)
	}
	changed, deposed := make(chan struct{}, 1), s.node.LeaderChanged()
	defer s.node.FollowProcess(id, func() { notify(changed) })()
	defer s.skipWhileAwaiting(ctx, id)()
	timeout := time.NewTimer(time.Duration(waitMs) * time.Millisecond)
	defer timeout.Stop()
	record, err := s.node.GetProcess(ctx, id)
	err = cmp.Or(s.node.CheckToken(ctx), err)
	for err == nil && !record.Status.State.Terminal() {
		unfinished := record
		select {
		case <-changed:
			record, err = s.node.GetProcess(ctx, id)
			if s.node.CheckToken(ctx) == nil {
				continue
			}
		case <-deposed:
		case <-timeout.C:
		case <-ctx.Done():
		}
		return unfinished, nil
	}
	return record, err
}

// notify wakes the receiver of a buffered channel without blocking.
func notify(changed chan<- struct{}) {
	select {
	case changed <- struct{}{}:
	default:
	}
}

// GetJob implements [pb.JobsServer].
func (s *Service) GetJob(ctx context.Context, in *pb.GetJobRequest) (*pb.GetJobResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	record, err := s.readJob(registry.WithView(ctx), in.JobId)
	if err != nil {
		return nil, err
	}
	job := jobWithResult(&record)
	job.Input, job.LargeInput = inputOf(&record)
	job.View = wire.ProcessViewToPB(*record.View)
	job.Progress, job.View.Progress = job.View.Progress, nil
	if record.Status.State.Terminal() {
		return &pb.GetJobResponse{Job: job}, nil
	}
	j, release, err := s.openQuestions(ctx, &record)
	defer release()
	if errors.Is(err, registry.ErrLifeEnded) {
		return s.GetJob(ctx, in)
	} else if err != nil {
		return nil, err
	}
	for _, q := range j.OpenQuestions() {
		if rules.Expired(q.DeadlineMs, s.node.NowMs()) {
			continue
		}
		job.Questions = append(job.Questions, &pb.JobQuestion{Name: q.Name, Number: q.Number, DeadlineMs: q.DeadlineMs})
	}
	return &pb.GetJobResponse{Job: job}, nil
}

// readJob is a linearizable read of a job.
func (s *Service) readJob(ctx context.Context, id string) (registry.ProcessRecord, error) {
	if err := rules.ValidateID("job_id", id); err != nil {
		return registry.ProcessRecord{}, err
	}
	return s.node.GetProcess(registry.WithReadLevel(ctx, registry.Linearizable), id)
}
