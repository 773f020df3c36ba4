package jobs

import (
	"cmp"
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides how an attempt ends whose handler has returned no result. Spec 7.2 and 9.3.

// AtMostOnce reports whether a job gets no second attempt.
func AtMostOnce(job *registry.ProcessRecord) bool { return job.Disposition == registry.OwnerBound }

// Stop has the reasons of the requests to cancel and to abandon a job. Each is nil without its request.
type Stop struct{ Cancel, Abandon *string }

// StopOf returns the requests that a record shows.
func StopOf(job *registry.ProcessRecord) (s Stop) {
	if request := job.Runs.Cancellation; request != nil {
		s.Cancel = &request.Reason
	}
	if request := job.AbandonRequest; request != nil {
		s.Abandon = cmp.Or(request.Reason, new(string))
	}
	return s
}

// Reason returns the reason of the request that counts, or nil.
func (s Stop) Reason() *string { return cmp.Or(s.Abandon, s.Cancel) }

// Requested reports whether there is either request.
func (s Stop) Requested() bool { return s.Reason() != nil }

// Immediate reports whether the job is to stop without time for a cleanup. Its writes must then not wait
// for room in a full state, because stopping jobs may be the only way to free memory.
func (s Stop) Immediate(job *registry.ProcessRecord) bool {
	return s.Abandon != nil || s.Cancel != nil && rules.CleanupMs(job) == 0
}

// SkipsHandler reports whether an attempt by owner ends before its handler starts. A canceled job runs
// it only to clean up after an earlier attempt or generation.
func (s Stop) SkipsHandler(job *registry.ProcessRecord, owner registry.LeaseOwnerIdentity) bool {
	ranBefore := len(job.PastLives) > 0 || job.FirstStarted != nil && !job.FirstStarted.Owner.SameIncarnation(owner)
	return s.Immediate(job) || s.Cancel != nil && !ranBefore
}

// Output returns the output with which the requests finish the job, or nil. unfinished means that the
// handler has not got to the end of its cleanup, which a job with a cleanup timeout then resumes.
func (s Stop) Output(job *registry.ProcessRecord, unfinished bool, nowMs uint64) *registry.ProcessAwaitOutput {
	switch {
	case s.Abandon != nil:
		return Abandoned(job, registry.WriterReconciledRequest, nowMs)
	case s.Cancel == nil, unfinished && !s.Immediate(job) && !AtMostOnce(job):
		return nil
	}
	return &registry.ProcessAwaitOutput{Kind: registry.OutputCancelled, Message: journal.Truncate(*s.Cancel)}
}

// Snoozes reports whether a failure postpones the job. Nothing can postpone a cleanup, so there a snooze
// is a failure, whose backoff keeps the job from spinning.
func (s Stop) Snoozes(f *Failure) bool { return f.Snooze && s.Cancel == nil }

// Abandoned returns the output of a job that is given up without a result.
func Abandoned(job *registry.ProcessRecord, writer registry.AbandonWriter, nowMs uint64) *registry.ProcessAwaitOutput {
	evidence := &registry.AbandonEvidence{Writer: writer, EpochMs: nowMs}
	if job.FirstStarted != nil {
		evidence.Owner = new(job.FirstStarted.Owner)
	}
	return &registry.ProcessAwaitOutput{Kind: registry.OutputAbandoned, Evidence: evidence}
}

// AfterShutdown returns the output of a job whose worker has given it up, or nil if it can be released.
func AfterShutdown(job *registry.ProcessRecord, nowMs uint64) *registry.ProcessAwaitOutput {
	if AtMostOnce(job) && job.FirstStarted != nil {
		return Abandoned(job, registry.WriterOwnerDrain, nowMs)
	}
	return nil
}

// End is the last write of an attempt. Output finishes the job, or Retry returns it to the queue.
type End struct {
	Output *registry.ProcessAwaitOutput
	Retry  *registry.Retry
}

// AfterFailure ends an attempt that has failed. j is needed only if the failure has causes.
func AfterFailure(job *registry.ProcessRecord, j *journal.Journal, f *Failure) End {
	output := journal.Failed(f.Code, f.Message)
	switch causes := j.Causes(f.Causes); {
	case len(causes) > 0:
		output.Raw = journal.RawCauses(causes, j.Maps(f.Causes)...)
		if !f.Final && j.Exhausted(causes) {
			// Like a job that has used up its own attempts, this one needs attention.
			output.Class = registry.ClassResourceLimit
		}
	case f.Final:
	case f.Snooze && AtMostOnce(job):
		output = journal.Failed(ErrAtMostOnce.Code, ErrAtMostOnce.Message)
	case f.Snooze:
		return End{Retry: &registry.Retry{NotBefore: f.NotBefore}}
	case !AtMostOnce(job):
		failure := &registry.RunFailure{Code: output.Code, Message: output.Message}
		return End{Retry: &registry.Retry{NotBefore: f.NotBefore, Failure: failure, Uncounted: rules.ReplayFailure(f.Code)}}
	}
	return End{Output: &output}
}

// FailsJob reports whether the job fails, at once or because the attempt was its last.
func (e End) FailsJob(job *registry.ProcessRecord) bool {
	if e.Retry == nil {
		return e.Output != nil && e.Output.Kind == registry.OutputFailure
	}
	counts := e.Retry.Failure != nil && !e.Retry.Uncounted
	return counts && job.Runs.Failures+1 == job.Policy.MaxFailures
}

// TracebackNote returns the note to write before the end of an attempt that has failed, or nil.
func (e End) TracebackNote(job *registry.ProcessRecord, f *Failure) *journal.Entry {
	if f.Traceback == "" {
		return nil
	}
	if e.Retry != nil {
		// Only failures that count are bounded.
		n, counts := job.Runs.Failures+1, e.Retry.Failure != nil && !e.Retry.Uncounted
		if !counts || n != job.Policy.MaxFailures && !journal.KeepsTraceback(n) {
			return nil
		}
	}
	note := &journal.Entry{Kind: journal.KindTraceback, Error: &journal.Error{Code: f.Code, Message: f.Message}}
	note.AddDetails(journal.Details{Traceback: f.Traceback})
	return note
}

// FinishOne finishes one job, and releases its lease.
func FinishOne(ctx context.Context, r registry.Finisher, end registry.ProcessEnd) error {
	if end.LargeResult != nil {
		end.Output = registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: end.LargeResult.Placeholder()}
	}
	rejected, err := r.FinishProcesses(ctx, []registry.ProcessEnd{end})
	if len(rejected) > 0 {
		return rejected[0].Refusal
	}
	return err
}
