package jobs

import (
	"context"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file has what workers and the job API share of continue-as-new and signal-or-submit. Spec 15.

// CheckTakesSignals rejects a job that cannot be submitted with a signal.
func CheckTakesSignals(job *registry.ProcessRegistration) error {
	switch missing := journal.MissingEventTypes(&registry.ProcessRecord{ProcessRegistration: *job}); {
	case job.Unique == nil:
		return invalid("unique", "give a unique key, which identifies the job to signal")
	case job.Unique.UntilStarted:
		return invalid("unique.until_started", "a job that takes signals must hold its unique key until it finishes")
	case job.LargeInput != nil || HasOversizedInput(job):
		return invalid("input", "the input is stored with every signal, so it can have at most %d bytes", registry.MaxJSONBytes)
	case job.WakeTarget != nil:
		return invalid("wake_target", "a job that is submitted with a signal can have no wake target")
	case len(missing) > 0:
		return invalid("event_types", "the registration must declare the event type %s, as every job does", missing[0].Name)
	}
	return nil
}

// Stopping reports whether a call was rejected because the job is to be canceled or abandoned.
func Stopping(err error) bool {
	return registry.CodeOf(err) == registry.CodeBusy && registry.AsError(err).Fields.Field == rules.FieldStopping
}

// SignalOrSubmit waits for a holder of the key that is being canceled to finish, until patience is done.
func SignalOrSubmit(ctx, patience context.Context, r registry.Conversations, job registry.ProcessRegistration, name string, value registry.JSON) (Submitted, error) {
	if err := CheckTakesSignals(&job); err != nil {
		return Submitted{}, err
	}
	for tries := 1; ; tries++ {
		record, err := r.SignalOrRegister(ctx, job, name, value)
		if !Stopping(err) || !retry.Sleep(patience, retry.Delay(registry.AsError(err), tries)) {
			return Submitted{ProcessRecord: record, Duplicate: err == nil && record.ID != job.ID}, err
		}
	}
}

// CannotContinue returns the failure for an error of ContinueAsNew that no further attempt can avoid, or nil.
func CannotContinue(err error) *Failure {
	switch registry.CodeOf(err) {
	case registry.CodeInvalidArgument:
		return Fatal(rules.FailureInvalidStep, "cannot continue as new: %s", registry.AsError(err).Message)
	case registry.CodeTooLarge:
		return Fatal(rules.FailureOutput, "cannot continue as new: %s", registry.AsError(err).Message)
	}
	return nil
}
