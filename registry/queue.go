package registry

import "context"

// Queue hands out work: it leases processes that the caller does not name, and
// keeps when and how often they run. It is safe for concurrent use. Spec A25.
type Queue interface {
	// ClaimNext leases processes that are ready, all in one atomic step, and
	// returns them in the order in which they are due: the greatest priority
	// first, and of one priority the oldest. A process is ready if it is running,
	// nobody asked to abandon it, it has no live lease, does not wait for anything
	// (NotBefore, ReleaseForRetry, Park, Limits), and is rerunnable, or owner_bound and not
	// started. With WaitMs the call waits until one is ready; the list is empty if
	// the time runs out. Errors: InvalidArgument, TooLarge, NotLeader, NoLeader,
	// Overloaded, OutcomeUnknown.
	ClaimNext(ctx context.Context, request ClaimNextRequest) ([]ClaimedProcess, error)

	// ReleaseForRetry releases a lease like CompleteProcessLease, and says when
	// ClaimNext may hand the process out again; other claims may take it before.
	// With a failure the attempt counts as failed. Errors: InvalidArgument,
	// TooLarge.
	ReleaseForRetry(ctx context.Context, completion ProcessLeaseCompletion, retry Retry) error

	// Park releases a lease like CompleteProcessLease. ClaimNext does not hand out
	// the process until one of the things has come that it waits for; what has
	// come already counts. The attempt did not fail. Errors: InvalidArgument (it
	// waits for nothing, or the process is owner_bound and was started), TooLarge,
	// NotFound (the process whose end it waits for).
	Park(ctx context.Context, completion ProcessLeaseCompletion, parking Parking) error

	// UpdateProcess changes how a running process is handed out, or adds types of
	// events. Repeatable. Errors: InvalidArgument, TooLarge, NotFound, Terminal,
	// AlreadyExists (it declares an event type with this name in another way).
	UpdateProcess(ctx context.Context, processID string, change ProcessUpdate) (ProcessRecord, error)

	// WorkCounts counts the processes that have not ended, by kind in ascending
	// order. Of more than MaxWorkCounts kinds it answers the first ones.
	WorkCounts(ctx context.Context) ([]WorkCount, error)
}

// The limits of work that is handed out.
const (
	MaxClaims      = 100
	MaxClaimKinds  = 64
	MaxClaimWaitMs = 60 * 1000
	// MaxPriority is the greatest priority.
	MaxPriority = 9
	// MaxDelayMs bounds every duration of a policy and of a Moment.
	MaxDelayMs        = 366 * 24 * 60 * 60 * 1000
	MaxBackoffPercent = 10_000
	// MaxLabels, MaxLabelBytes: a key or a value of a label has so many bytes.
	MaxLabels     = 16
	MaxLabelBytes = 128
	// MaxPastLeases is how many ended leases a record tells of.
	MaxPastLeases = 8
	// MaxPastLeaseMessageBytes: what is longer is cut.
	MaxPastLeaseMessageBytes = 256
	// MaxParkedEventTypes is how many types of events a process can wait for.
	MaxParkedEventTypes = 16
)

type ClaimNextRequest struct {
	Owner LeaseOwnerIdentity `json:"owner"`
	// TTLMs is the ttl of the leases, from 1 to MaxLeaseTTLMs.
	TTLMs uint64 `json:"ttl_ms"`
	// Limit is the number of processes wanted, from 1 to MaxClaims. There are
	// fewer if their records are over MaxPageBytes together.
	Limit int `json:"limit"`
	// Kinds are kinds of ProcessIdentity, at most MaxClaimKinds. None means all.
	Kinds []string `json:"kinds,omitempty"`
	// WaitMs is how long to wait for a ready process, at most MaxClaimWaitMs.
	WaitMs uint64 `json:"wait_ms,omitempty"`
	// Start records the first start of rerunnable processes with the claim, as RecordFirstStarted
	// would, unless somebody has asked to cancel them. An older cluster answers Unsupported.
	Start bool `json:"start,omitempty"`
}

// ClaimedProcess is a process that ClaimNext leased.
type ClaimedProcess struct {
	Lease  ProcessLease  `json:"lease"`
	Record ProcessRecord `json:"record"`
	// Attempt counts how often ClaimNext handed out the process, this time
	// included.
	Attempt uint64 `json:"attempt"`
}

// ProcessPolicy is how a process is handed out. Whoever works on it, the store
// keeps to it. It is no part of the registration's hash.
type ProcessPolicy struct {
	// Priority: what has a greater one is handed out first. At most MaxPriority.
	Priority uint8 `codec:"1,omitempty" form:"priority,omitempty"`
	// MaxFailures: the process ends as failed with this failure. 0 is no limit.
	MaxFailures uint64 `codec:"2,omitempty" form:"max_failures,omitempty"`
	// Backoff is how long the process waits after a failure.
	Backoff Backoff `codec:"3,omitempty" form:"backoff,omitempty"`
	// AttemptMs is how long an attempt may take: its lease cannot be renewed after
	// that. 0 is no limit.
	AttemptMs uint64 `codec:"4,omitempty" form:"attempt_ms,omitempty"`
	// TotalMs is how long the process may take, from its registration. Then it
	// ends as failed, as soon as it has no live lease. 0 is no limit.
	TotalMs uint64 `codec:"5,omitempty" form:"total_ms,omitempty"`
	// Labels are for people and filters, in the order of their keys.
	Labels []Label `codec:"6,omitempty" form:"labels,omitempty"`
}

// Backoff is the wait after a failure: FirstMs after the first one, then each
// time FactorPercent of the wait before, but at most LongestMs.
type Backoff struct {
	FirstMs uint64 `codec:"1,omitempty" form:"first_ms,omitempty"`
	// FactorPercent is at least 100; 0 means 200, which doubles the wait.
	FactorPercent uint64 `codec:"2,omitempty" form:"factor_percent,omitempty"`
	// LongestMs 0 means MaxDelayMs.
	LongestMs uint64 `codec:"3,omitempty" form:"longest_ms,omitempty"`
}

type Label struct {
	Key   string `codec:"1,omitempty"`
	Value string `codec:"2,omitempty"`
}

// Moment is a time to come. At most one field is set; none means no time.
type Moment struct {
	// AfterMs counts from the call, on lease time: it does not pass while the
	// cluster is interrupted. At most MaxDelayMs.
	AfterMs uint64 `codec:"1,omitempty" form:"after_ms,omitempty"`
	// AtMs is a time on the cluster's clock, in epoch milliseconds.
	AtMs uint64 `codec:"2,omitempty" form:"at_ms,omitempty"`
}

// Retry is how a process is given back.
type Retry struct {
	// NotBefore is when ClaimNext may hand it out again. Without a time that is
	// after the backoff of the policy if the attempt failed, and else at once.
	NotBefore Moment
	// Failure is why the attempt failed, nil if it did not.
	Failure *RunFailure
}

// RunFailure is why an attempt failed. A caller gives code and message.
type RunFailure struct {
	Code    string `codec:"1,omitempty" form:"code"`
	Message string `codec:"2,omitempty" form:"message"`
	// AtMs and Owner are set by the registry: when it was, and whose attempt.
	AtMs  uint64              `codec:"3,omitempty" form:"at_ms,omitempty"`
	Owner *LeaseOwnerIdentity `codec:"4,omitempty" form:"owner"`
}

// The codes of failures that the registry counts by itself.
const (
	FailureLeaseExpired   = "lease_expired"
	FailureHolderDied     = "holder_died"
	FailureAttemptTimeout = "attempt_timeout"
	// FailureTimeout is the code of a process that took longer than TotalMs.
	FailureTimeout = "timeout"
)

// Parking is what a process waits for without a worker. The first thing that
// comes makes it ready.
type Parking struct {
	// EventTypes with a sequence greater than AfterSequence, which is the last one
	// that the worker has seen. At most MaxParkedEventTypes.
	EventTypes    []string `codec:"1,omitempty" form:"event_types,omitempty"`
	AfterSequence uint64   `codec:"2,omitempty" form:"after_sequence,omitempty"`
	Until         Moment   `codec:"3,omitempty" form:"until,omitempty"`
	// ProcessID is a process whose end it waits for.
	ProcessID string `codec:"4,omitempty" form:"process_id,omitempty"`
}

// ProcessUpdate replaces what is given, and adds the event types.
type ProcessUpdate struct {
	Policy *ProcessPolicy
	// NotBefore replaces the time that the process waits for, and ends its
	// parking. The zero Moment makes it ready.
	NotBefore *Moment
	// EventTypes that the process declares already must be equal.
	EventTypes []ProcessEventType
	// LimitKeys replace the keys of the process. A live lease keeps the keys that it has.
	LimitKeys *LimitKeys
}

// ProcessRuns tells how it goes with a process.
type ProcessRuns struct {
	// Attempts is how often ClaimNext handed it out.
	Attempts uint64 `codec:"1,omitempty" form:"attempts,omitempty"`
	// Failures is how many attempts failed: by ReleaseForRetry with a failure, or
	// because the lease ran out or its holder died.
	Failures    uint64      `codec:"2,omitempty" form:"failures,omitempty"`
	LastFailure *RunFailure `codec:"3,omitempty" form:"last_failure"`
	// NotBeforeMs is when ClaimNext may hand it out, on the cluster's clock; 0 if
	// it waits for no time. An interruption of the cluster can make it later.
	NotBeforeMs uint64 `codec:"4,omitempty" form:"not_before_ms,omitempty"`
	// Parked is what it waits for, nil if it is not parked.
	Parked *Parking `codec:"5,omitempty" form:"parked"`
	// PastLeases are the last leases that ended, at most MaxPastLeases, the newest
	// last.
	PastLeases []PastLease `codec:"6,omitempty" form:"past_leases,omitempty"`
	// FailingSteps are the steps of a running job that have a failed attempt and no outcome yet:
	// at most MaxFailingSteps, the newest last. Retries of steps do not count as Failures.
	// It is empty until the cluster has format 3.
	FailingSteps []StepFailure `codec:"7,omitempty,format=3" form:"failing_steps,omitempty"`
	// Warnings are the last MaxWarnings warnings that workers recorded for the job, the newest
	// last, such as a signal that did not decode. Each is cut to MaxWarningBytes. They remain when
	// the job finishes. It is empty until the cluster has format 3.
	Warnings []string `codec:"8,omitempty,format=3" form:"warnings,omitempty"`
}

// The bounds of ProcessRuns.FailingSteps and ProcessRuns.Warnings. The job's events have the
// full texts.
const (
	MaxFailingSteps            = 8
	MaxStepFailureMessageBytes = 256
	MaxWarnings                = 4
	MaxWarningBytes            = 512
)

// StepFailure is the latest failed attempt of a step that will be retried.
type StepFailure struct {
	// Step is the path of the step, such as "order/charge".
	Step string `codec:"1,omitempty" form:"step"`
	// Code and Message are those of the error. Each is cut to MaxStepFailureMessageBytes.
	Code    string `codec:"2,omitempty" form:"code,omitempty"`
	Message string `codec:"3,omitempty" form:"message,omitempty"`
	// Attempts counts the failed attempts of the step so far.
	Attempts uint64 `codec:"4,omitempty" form:"attempts,omitempty"`
	// AtMs is when the failure was recorded, on the cluster's clock.
	AtMs uint64 `codec:"5,omitempty" form:"at_ms,omitempty"`
}

// PastLease tells who had a process, and how that ended.
type PastLease struct {
	OwnerID      string `codec:"1,omitempty"`
	FencingToken uint64 `codec:"2,omitempty"`
	ClaimedAtMs  uint64 `codec:"3,omitempty"`
	// EndedAtMs is when it was released, taken over, or ran out.
	EndedAtMs uint64 `codec:"4,omitempty"`
	// Code and Message are those of the failure, empty if the attempt did not
	// fail. The message is cut to MaxPastLeaseMessageBytes.
	Code    string `codec:"5,omitempty"`
	Message string `codec:"6,omitempty"`
}

// WorkCount counts the processes of a kind that have not ended.
type WorkCount struct {
	Kind string `json:"kind"`
	// Ready are those that ClaimNext would hand out, Running those that somebody
	// runs, Waiting all others.
	Ready   uint64 `json:"ready"`
	Running uint64 `json:"running"`
	Waiting uint64 `json:"waiting"`
	// Failing are those of them with a failed attempt or a failing step.
	Failing uint64 `json:"failing"`
	// OldestReadyMs is when the oldest ready one was registered, 0 without one.
	OldestReadyMs uint64 `json:"oldest_ready_ms,omitempty"`
	// HeldBack are the waiting ones that only a limit or a pause keeps from being ready.
	HeldBack uint64 `json:"held_back,omitempty"`
}
