package jobs

import (
	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// This file decides what a worker records about permits. Spec 13.6.

// CheckPermit returns the failure of a job whose step has invalid keys or an invalid estimate, or nil.
func CheckPermit(request *registry.PermitRequest) error {
	if err := rules.ValidatePermitRequest(request); err != nil {
		return Fatal(rules.FailureInvalidStep, "step %q: %v", journal.Path(request.Path), err)
	}
	return nil
}

// PermitError converts the error of a request for permits. A registry that lacks them fails only the
// attempt, so that another worker can run the job.
func PermitError(err error) error {
	if registry.CodeOf(err) != registry.CodeUnsupported {
		return err
	}
	return &Failure{Code: rules.FailureUnsupported, Message: "limit keys, estimates and at-most-once steps need a registry that implements registry.Permits: " + err.Error()}
}

// Denied returns the final failure of a step whose request is denied. It settles the run, so that a repeat of
// the request is stale, even if it could be granted by then.
func Denied(request *registry.PermitRequest, status registry.PermitStatus) *journal.Entry {
	return &journal.Entry{
		Kind: journal.KindFailure, Path: journal.Path(request.Path), Error: &journal.Error{Code: status.Code, Message: status.Message}, Exhausted: true,
		Settlement: journal.Settlement{Run: request.Run, Once: status.Code == registry.FailureOutcomeUnknown},
	}
}

// OnlyRun adapts the policy and the failure of an at-most-once step, so that the failure is final.
func OnlyRun(policy *RetryPolicy, failure *Failure) {
	policy.Attempts, failure.Snooze = 1, false
}
