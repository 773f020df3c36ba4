package jobapi

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/jobs"
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/internal/core/writegroup"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// attempt is what one request knows of a worker's attempt at a job.
type attempt struct {
	*Service
	lease  *pb.JobLease
	held   *registry.ProcessLease
	job    registry.ProcessRecord
	status *pb.JobAttemptStatus
}

// errJobFinished means that another client has finished the job, as a forced cancellation does.
var errJobFinished = errors.New("the job was finished by another client")

const codeFinished = "finished"

// groupWait limits how long the attempts of a request delay their log entry. They need only CPU time,
// unless one is blocked, as by an upload.
const groupWait = 5 * time.Millisecond

// eachAttempt calls do for each lease that is still current, and returns a status for all. One job's
// error never fails the request, which is shared with others.
func (s *Service) eachAttempt(ctx context.Context, field string, most int, leases []*pb.JobLease, do func(ctx context.Context, a *attempt, i int) error) ([]*pb.JobAttemptStatus, error) {
	if err := rules.ValidateCount(field, len(leases), most); err != nil {
		return nil, err
	}
	seen := make(map[uint64]bool)
	for i, lease := range leases {
		err := cmp.Or(rules.ValidateID("lease.job_id", lease.GetJobId()), rules.ValidateID("lease.token", lease.GetToken()))
		if err == nil && seen[lease.FencingToken] {
			err = invalid("lease", "the request has this lease twice")
		}
		if err != nil {
			return nil, errorAt(field, i, err)
		}
		seen[lease.FencingToken] = true
	}
	statuses := make([]*pb.JobAttemptStatus, len(leases))
	group, nowMs := writegroup.New(len(leases), groupWait), new(uint64)
	concurrently(len(leases), func(i int) {
		ctx, leave := group.Join(ctx)
		defer leave()
		a := &attempt{Service: s, lease: leases[i], status: &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING}}
		err := a.load(ctx)
		if err == nil {
			err = do(ctx, a, i)
		}
		statuses[i] = a.conclude(ctx, err)
		if a.writesTurns() && statuses[i].State == pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING {
			statuses[i].NowMs = nowMs
		}
	})
	*nowMs = s.node.NowMs() // after all writes
	return statuses, nil
}

// load reads the job, and returns Fenced if the lease is not the current one.
func (a *attempt) load(ctx context.Context) (err error) {
	// A node that has just lost or gained leadership may not know the lease.
	for _, level := range []registry.ReadLevel{registry.Stale, registry.Linearizable} {
		if a.held, err = a.node.GetProcessLease(registry.WithReadLevel(ctx, level), a.lease.JobId); err != nil {
			return err
		}
		if a.held != nil && a.held.FencingToken == a.lease.FencingToken && a.held.LeaseToken == a.lease.Token {
			return a.refresh(ctx)
		}
	}
	return registry.ErrFenced
}

func (a *attempt) refresh(ctx context.Context) error {
	job, err := a.node.GetProcess(ctx, a.lease.JobId)
	if err != nil {
		return err
	}
	a.job = job
	if job.Status.State.Terminal() {
		return errJobFinished
	}
	return nil
}

// conclude returns the status after the request's work has returned err.
func (a *attempt) conclude(ctx context.Context, err error) *pb.JobAttemptStatus {
	if err == nil && a.status.State == pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING {
		err = a.refresh(ctx) // so that no step starts after a cancellation that preceded the last one's record
		a.status.CancelReason = a.stop().Reason()
	}
	if rules.UploadExpired(err) {
		return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_RUNNING, UploadExpired: true}
	}
	if failure := a.failureOf(err); failure != nil {
		a.status = &pb.JobAttemptStatus{Error: &pb.JobError{Code: failure.Code, Message: journal.Truncate(failure.Message)}}
		err = a.fail(ctx, failure, failure.Final)
	}
	switch {
	case err == nil:
		return a.status
	case temporary(err):
		return &pb.JobAttemptStatus{Retry: wire.ErrorToPB(err)}
	case err == errJobFinished:
		return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_LOST, Error: &pb.JobError{Code: codeFinished, Message: err.Error()}}
	case rules.RenewalTimedOut(err):
		timeout := &pb.JobError{Code: registry.FailureTimeout, Message: "the job or its attempt timed out"}
		return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_LOST, Error: timeout}
	}
	return a.formerStatus(ctx, err)
}

// timedOut reports whether the job's total timeout or its time for cleanup is known to have elapsed.
func (a *attempt) timedOut(ctx context.Context) bool {
	status, err := a.node.CheckFence(ctx, a.lease.JobId, a.lease.FencingToken)
	return err == nil && status.TimedOut
}

// temporary reports whether the worker should repeat the request. A token that was revoked while
// the request ran is no fault of the attempt, and the repeat may have a new one.
func temporary(err error) bool {
	return retry.Transient(err) || retry.StateFull(err) || errors.Is(err, registry.ErrUnauthenticated) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// failureOf returns the failure with which an error ends the attempt, or nil if it does not.
func (a *attempt) failureOf(err error) *jobs.Failure {
	if failure, ok := errors.AsType[*jobs.Failure](err); ok {
		return failure
	}
	switch code := registry.CodeOf(err); {
	case retry.StateFull(err) && a.stop().Immediate(&a.job):
	case err == nil, err == errJobFinished, temporary(err), a.job.ID == "":
		return nil
	case code == registry.CodeFenced, code == registry.CodeLeaseExpired, code == registry.CodeNotFound, code == registry.CodeTerminal:
		return nil
	}
	return &jobs.Failure{Code: rules.FailureHandler, Message: err.Error()}
}

// formerStatus describes a lease that is no longer held. If the worker has released it, this request
// repeats the one that did.
func (a *attempt) formerStatus(ctx context.Context, cause error) *pb.JobAttemptStatus {
	job, _ := a.node.GetProcess(ctx, a.lease.JobId) // a deleted job has no past lease
	switch past := journal.PreviousLease(&job); {
	case a.hasContinued(ctx, &job):
	case past.FencingToken != a.lease.FencingToken || past.Code != "" || errors.Is(cause, registry.ErrLeaseExpired) || past.EndedAtMs == 0:
		return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_LOST}
	case job.Runs.Parked != nil:
		return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_SUSPENDED}
	}
	return &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_ENDED}
}

func (a *attempt) fence() *registry.Fence {
	return &registry.Fence{LeaseToken: a.lease.Token, FencingToken: a.lease.FencingToken}
}

func (a *attempt) completion() registry.ProcessLeaseCompletion {
	return registry.ProcessLeaseCompletion{ProcessID: a.lease.JobId, LeaseToken: a.lease.Token}
}

func (a *attempt) stop() jobs.Stop { return jobs.StopOf(&a.job) }
