package jobapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// FinishJobs implements [pb.JobsServer].
func (s *Service) FinishJobs(ctx context.Context, in *pb.FinishJobsRequest) (*pb.FinishJobsResponse, error) {
	ctx, done := s.begin(ctx)
	defer done()
	leases := make([]*pb.JobLease, len(in.Attempts))
	for i, finish := range in.Attempts {
		leases[i] = finish.Lease
		if finish.GetResult() == nil && finish.GetLargeResult() == nil && finish.GetFailure() == nil && !finish.GetRelease() {
			return nil, errorAt("attempts", i, invalid("result", "give a result, a failure or release"))
		}
	}
	statuses, err := s.eachAttempt(ctx, "attempts", rules.MaxAttempts, leases, func(a *attempt, i int) error {
		switch finish := in.Attempts[i]; {
		case finish.GetFailure() != nil:
			return a.fail(ctx, finish.GetFailure(), finish.CleaningUp)
		case finish.GetRelease():
			return a.release(ctx)
		default:
			return a.succeed(ctx, finish)
		}
	})
	// The lease of a job that another client has finished holds its slots under limits until now, when
	// the handler has stopped.
	concurrently(len(statuses), func(i int) {
		if statuses[i].Error.GetCode() == codeFinished {
			_ = s.node.CompleteProcessLease(ctx, (&attempt{lease: leases[i]}).completion()) // otherwise it expires
		}
	})
	return &pb.FinishJobsResponse{Statuses: statuses}, err
}

func (a *attempt) succeed(ctx context.Context, finish *pb.JobFinish) error {
	if unreached := finish.Unreached; len(unreached) > 0 {
		var names []string
		for _, path := range slices.Compact(slices.Sorted(slices.Values(unreached))) {
			names = append(names, journal.Path(path).String())
		}
		message := journal.Truncate(fmt.Sprintf("%s: %q", journal.UnreachedWarning, names[:min(len(names), registry.MaxPreviewed)]))
		_ = a.write(ctx, []journal.Write{{Entry: &journal.Entry{Kind: journal.KindWarning, Error: &journal.Error{Message: message}}}}) // no reason to lose the result
	}
	var large *registry.LargeValue
	var err error
	if finish.GetLargeResult() != nil {
		large = largeValueOf(finish.GetLargeResult())
	} else if err = a.complete(ctx, registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: finish.GetResult()}); journal.TooManyBytes(err, finish.GetResult()) && json.Valid(finish.GetResult()) {
		large = new(registry.LargeValue)
		*large, err = a.values.Store(ctx, finish.GetResult())
	}
	if large != nil && err == nil {
		err = a.finish(ctx, registry.ProcessEnd{Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: large.Placeholder()}, LargeResult: large})
	}
	if journal.NeverStored(err) {
		return fatal(rules.FailureOutput, "the result cannot be stored: %v", err)
	}
	return err
}

// fail ends an attempt whose handler returned no result. Spec 7.2 and 9.3.
func (a *attempt) fail(ctx context.Context, failure *pb.JobFailure, cleanedUp bool) error {
	// Newer code may be able to finish a cleanup.
	mismatch := failure.Code == rules.FailureStepChanged || rules.ReplayFailure(failure.Code)
	owesCleanup := a.cleansUp() && (!cleanedUp || mismatch && !failure.Final)
	if output := a.stoppedOutput(); output != nil && !owesCleanup {
		return a.complete(ctx, *output)
	}
	cause := errorOf(failure)
	output, recorded := journal.Failed(cause.Code, cause.Message), false
	if len(failure.Causes) > 0 {
		if err := a.catchUp(ctx); err != nil {
			return err
		}
		events, err := a.events(ctx, a.job.ID)
		if err != nil {
			return err
		}
		recorded = journal.Load(events).Blame(&output, pathsOf(failure.Causes), failure.Final)
	}
	again := registry.Retry{NotBefore: registry.Moment{AfterMs: delayOf(failure)}}
	switch {
	case recorded || failure.Final:
		return a.complete(ctx, output)
	case a.atMostOnce() && failure.Snooze:
		return a.complete(ctx, journal.Failed(rules.FailureCannotWait, cannotSuspend))
	case a.atMostOnce():
		return a.complete(ctx, output)
	case !failure.Snooze:
		again.Failure = &registry.RunFailure{Code: cause.Code, Message: cause.Message}
		again.Uncounted = rules.ReplayFailure(cause.Code)
	}
	return a.retry(ctx, again)
}

// retry releases the job for another attempt. Before storage format 4, every failure counts.
func (a *attempt) retry(ctx context.Context, again registry.Retry) error {
	err := a.node.ReleaseForRetry(ctx, a.completion(), again)
	if again.Uncounted && registry.CodeOf(err) == registry.CodeUnsupported {
		again.Uncounted = false
		err = a.node.ReleaseForRetry(ctx, a.completion(), again)
	}
	return a.end(err)
}

const cannotSuspend = "an at-most-once job cannot be suspended: submit it without once"

// release ends an attempt that was interrupted through no fault of the job.
func (a *attempt) release(ctx context.Context) error {
	if output := a.stoppedOutput(); output != nil && !a.cleansUp() {
		return a.complete(ctx, *output)
	}
	if a.atMostOnce() && a.job.FirstStarted != nil {
		return a.complete(ctx, a.abandoned(registry.WriterOwnerDrain))
	}
	return a.end(a.node.CompleteProcessLease(ctx, a.completion()))
}

// stoppedOutput returns the output of a job that is to be canceled or abandoned, or nil.
func (a *attempt) stoppedOutput() *registry.ProcessAwaitOutput {
	switch reason := a.cancelReason(); {
	case reason == nil:
		return nil
	case a.job.AbandonRequest != nil:
		return new(a.abandoned(registry.WriterReconciledRequest))
	default:
		return new(journal.Cancelled(*reason))
	}
}

func (a *attempt) abandoned(writer registry.AbandonWriter) registry.ProcessAwaitOutput {
	evidence := &registry.AbandonEvidence{Writer: writer, EpochMs: a.node.NowMs()}
	if started := a.job.FirstStarted; started != nil {
		evidence.Owner = &started.Owner
	}
	return registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: evidence}
}

// complete finishes the job and releases its lease.
func (a *attempt) complete(ctx context.Context, output registry.ProcessAwaitOutput) error {
	return a.finish(ctx, registry.ProcessEnd{Output: output})
}

func (a *attempt) finish(ctx context.Context, end registry.ProcessEnd) error {
	end.ProcessID, end.Fence = a.lease.JobId, *a.fence()
	refused, err := a.node.FinishProcesses(ctx, []registry.ProcessEnd{end})
	if len(refused) > 0 {
		err = refused[0].Refusal
	}
	if code := registry.CodeOf(err); code == registry.CodeTerminal || code == registry.CodeReplayConflict {
		return errJobFinished
	}
	return a.end(err)
}

// end notes that the lease has been released, unless there is an error.
func (a *attempt) end(err error) error {
	if err == nil {
		a.status = &pb.JobAttemptStatus{State: pb.JobAttemptState_JOB_ATTEMPT_STATE_ENDED, Error: a.status.GetError()}
	}
	return err
}

func errorOf(failure *pb.JobFailure) *journal.Error {
	return &journal.Error{Code: journal.Truncate(cmp.Or(failure.GetCode(), rules.FailureHandler)), Message: journal.Truncate(failure.GetMessage())}
}

// delayOf returns the delay that a failure asks for. 0 selects the backoff.
func delayOf(failure *pb.JobFailure) uint64 {
	if failure.GetSnooze() && failure.RetryAfterMs == 0 {
		return 1
	}
	return min(failure.GetRetryAfterMs(), registry.MaxDelayMs)
}

func pathsOf(texts []string) []journal.Path {
	paths := make([]journal.Path, len(texts))
	for i, text := range texts {
		paths[i] = journal.Path(text)
	}
	return paths
}
