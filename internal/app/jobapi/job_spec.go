package jobapi

import (
	"cmp"
	"fmt"
	"math"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/work"
)

// registrationOf converts a job's description. defaults sets its ID, and whatever else the description
// may override. The result is not validated yet.
func registrationOf(spec *pb.JobSpec, defaults work.Option) (registry.ProcessRegistration, error) {
	r := journal.NewJob("", spec.GetKind(), orNull(spec.GetInput()))
	if spec.GetKind() == "" {
		return r, invalid("kind", "kind is empty: it selects the job's handler")
	}
	if spec.LargeInput != nil {
		r.LargeInput = largeValueOf(spec.LargeInput)
		if string(r.Input.Metadata) != "null" {
			return r, invalid("large_input", "give either input or large_input")
		}
		r.Input.Metadata = r.LargeInput.Placeholder()
	}
	work.Attempts(work.DefaultAttempts)(&r)
	work.Backoff(work.DefaultFirstWait, work.DefaultLongestWait)(&r)
	defaults(&r)

	r.ID, r.NotBefore = cmp.Or(spec.Id, r.ID), registry.Moment{AfterMs: spec.NotBefore.GetAfterMs(), AtMs: spec.NotBefore.GetAtMs()}
	policy := &r.Policy
	policy.AttemptMs, policy.TotalMs, policy.CleanupMs = spec.AttemptTimeoutMs, spec.TimeoutMs, spec.CleanupTimeoutMs
	if spec.Priority != nil {
		policy.Priority = uint8(min(*spec.Priority, math.MaxUint8))
	}
	if spec.Attempts != nil {
		policy.MaxFailures = *spec.Attempts
	}
	if spec.Backoff != nil {
		policy.Backoff = backoffOf(spec.Backoff)
	}
	if len(spec.Labels) > registry.MaxLabels || len(spec.LimitKeys) > registry.MaxLimitKeys {
		return r, invalid("labels", "a job can have %d labels and %d limit keys", registry.MaxLabels, registry.MaxLimitKeys)
	}
	for _, label := range spec.Labels {
		work.Label(label.Key, label.Value)(&r)
	}
	work.LimitKeys(spec.LimitKeys...)(&r)
	if spec.Once {
		work.Once()(&r)
	}
	if spec.CausedBy != "" {
		work.CausedBy(spec.CausedBy)(&r)
	}
	if key := spec.Unique; key != nil {
		r.Unique = &registry.UniqueKey{Key: key.Key, UntilStarted: key.UntilStarted}
	}
	if key := spec.Debounce; key != nil {
		r.Debounce = &registry.DebounceKey{Key: key.Key, PeriodMs: key.PeriodMs, MaxWaitMs: key.MaxWaitMs}
	}
	if key := spec.Serial; key != nil {
		r.Serial = &registry.SerialKey{Key: key.Key}
	}
	return r, registry.CheckJSON("input", r.Input.Metadata)
}

func backoffOf(m *pb.Backoff) registry.Backoff {
	return registry.Backoff{FirstMs: m.FirstMs, FactorPercent: m.FactorPercent, LongestMs: m.LongestMs}
}

func validateJob(r registry.ProcessRegistration) error {
	rules.CompleteRegistration(&r)
	return rules.ValidateRegistration(r)
}

// errorAt names the item of a request's list that an error is about.
func errorAt(list string, index int, err error) error {
	at, named := fmt.Sprintf("%s[%d]", list, index), *registry.AsError(err)
	named.Message = at + ": " + named.Message
	if journal.NeverStored(err) && named.Fields.Field != "" {
		named.Fields.Field = at + "." + named.Fields.Field
	}
	return &named
}

// jobOf converts a record, without its input and result.
func jobOf(record *registry.ProcessRecord) *pb.Job {
	job := &pb.Job{
		Id: record.ID, Kind: record.Identity.Kind, State: pb.ProcessState(record.Status.State), Labels: labelsOf(record),
		SubmittedAtMs: record.CreatedAtMs, FinishedAtMs: record.EndedAtMs, Attempts: record.Runs.Attempts, Failures: record.Runs.Failures,
	}
	if record.FirstStarted != nil {
		job.StartedAtMs = record.FirstStarted.StartedAtMs
	}
	switch output, last := record.Status.AwaitOutput, record.Runs.LastFailure; {
	case output != nil && output.Kind != registry.OutputSuccess:
		job.Error = &pb.JobError{Code: cmp.Or(output.Code, record.Status.State.String()), Message: output.Message}
	case output == nil && last != nil:
		job.Error = &pb.JobError{Code: last.Code, Message: last.Message}
	}
	return job
}

// jobWithResult is like jobOf, with the result of a completed job.
func jobWithResult(record *registry.ProcessRecord) *pb.Job {
	job := jobOf(record)
	if output := record.Status.AwaitOutput; output != nil && output.Kind == registry.OutputSuccess {
		job.Result, job.LargeResult = resultOf(record)
	}
	return job
}

func labelsOf(record *registry.ProcessRecord) (labels []*pb.Label) {
	for _, label := range record.Policy.Labels {
		labels = append(labels, &pb.Label{Key: label.Key, Value: label.Value})
	}
	return labels
}
