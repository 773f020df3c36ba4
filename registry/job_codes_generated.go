// Code generated from internal/tools/jobcodes/table.go by "make generate". DO NOT EDIT.

package registry

// Failure codes that the cluster sets.
const (
	// FailureAttemptTimeout means that an attempt exceeded the job's attempt timeout.
	FailureAttemptTimeout = "attempt_timeout"
	// FailureTimeout means that the job exceeded its total timeout, which includes its time in the
	// queue and in waits.
	FailureTimeout = "timeout"
	// FailureOutcomeUnknown means that an at-most-once step has started without recording an outcome,
	// and may have taken effect.
	FailureOutcomeUnknown = "outcome_unknown"
	// FailureLeaseExpired means that the worker did not renew its lease in time.
	FailureLeaseExpired = "lease_expired"
	// FailureHolderDied means that another worker on the same host found that the job's worker had
	// exited.
	FailureHolderDied = "holder_died"
	// FailureSerialDeadlock means that a child was not run, because the holder of its serial key waits
	// for the key of one of the child's ancestors.
	FailureSerialDeadlock = "serial_deadlock"
	// FailureBudgetExhausted means that a step was denied its permit, because a budget does not cover
	// it.
	FailureBudgetExhausted = "budget_exhausted"
	// FailureEstimateTooLarge means that the estimate of a step exceeds a whole unit rate, so the step
	// could never start.
	FailureEstimateTooLarge = "estimate_too_large"
)
