package registry

import "context"

// Queue is the job queue API. It dispatches ready processes to workers under a lease, and tracks
// their attempts, retries and delays. Implementations are safe for concurrent use. See spec A25.
type Queue interface {
	// ClaimNext atomically leases ready processes and returns them in dispatch order: highest
	// priority first, and oldest first within a priority. If WaitMs is set, it long-polls until a
	// process is ready, and returns an empty list on timeout.
	//
	// A process is ready if it is running, has no abandon request and no live lease, is not
	// delayed, suspended or throttled (see NotBefore, ReleaseForRetry, Park and [Limits]), and is
	// either [Rerunnable], or [OwnerBound] and not yet started.
	//
	// Errors: InvalidArgument, TooLarge, NotLeader, NoLeader, Overloaded, OutcomeUnknown.
	ClaimNext(ctx context.Context, request ClaimNextRequest) ([]ClaimedProcess, error)

	// ReleaseForRetry releases a lease like [Leases.CompleteProcessLease] and sets when ClaimNext
	// may dispatch the process again. A claim by ID can still take it earlier. If retry has a
	// failure, the attempt counts as failed.
	//
	// Errors: InvalidArgument, TooLarge.
	ReleaseForRetry(ctx context.Context, completion ProcessLeaseCompletion, retry Retry) error

	// Park releases a lease like [Leases.CompleteProcessLease] and suspends the process. ClaimNext
	// does not dispatch it until one of the conditions in parking is met, which may already be the
	// case. The attempt does not count as failed.
	//
	// Errors: InvalidArgument (there is no condition, or the process is [OwnerBound] and has
	// started), TooLarge, NotFound (the awaited process does not exist).
	Park(ctx context.Context, completion ProcessLeaseCompletion, parking Parking) error

	// UpdateProcess changes how a running process is dispatched, or adds event types to it. It is
	// idempotent.
	//
	// Errors: InvalidArgument, TooLarge, NotFound, Terminal, AlreadyExists (an event type of that
	// name is declared differently).
	UpdateProcess(ctx context.Context, processID string, change ProcessUpdate) (ProcessRecord, error)

	// WorkCounts returns the queue depth: counts of unfinished processes per kind, for the first
	// [MaxWorkCounts] kinds in ascending order.
	WorkCounts(ctx context.Context) ([]WorkCount, error)
}

// Limits of the job queue.
const (
	MaxClaims      = 100
	MaxClaimKinds  = 64
	MaxClaimWaitMs = 60 * 1000
	// MaxPriority is the highest priority.
	MaxPriority = 9
	// MaxDelayMs limits every duration in a [ProcessPolicy] or [Moment].
	MaxDelayMs        = 366 * 24 * 60 * 60 * 1000
	MaxBackoffPercent = 10_000
	// MaxLabels limits the labels of a process, and MaxLabelBytes each key and value.
	MaxLabels     = 16
	MaxLabelBytes = 128
	// MaxPastLeases is how many past leases a record lists.
	MaxPastLeases = 8
	// MaxPastLeaseMessageBytes is the length to which the message of a [PastLease] is truncated.
	MaxPastLeaseMessageBytes = 256
	// MaxParkedEventTypes is how many event types a suspended process can wait for.
	MaxParkedEventTypes = 16
	// MaxParkedNames limits [Parking.Signals] and [Parking.Questions], and MaxParkedNameBytes each name.
	MaxParkedNames     = 16
	MaxParkedNameBytes = 256
)

// ClaimNextRequest holds the arguments of [Queue.ClaimNext].
type ClaimNextRequest struct {
	Owner LeaseOwnerIdentity `json:"owner"`
	// TTLMs is the TTL of the leases, from 1 to [MaxLeaseTTLMs].
	TTLMs uint64 `json:"ttl_ms"`
	// Limit is the maximum number of processes to claim, from 1 to [MaxClaims]. Fewer are returned
	// if their records would exceed [MaxPageBytes] in total.
	Limit int `json:"limit"`
	// Kinds restricts the claim to at most [MaxClaimKinds] kinds of [ProcessIdentity]. Empty means
	// all kinds.
	Kinds []string `json:"kinds,omitempty"`
	// WaitMs is how long to wait for a ready process, at most [MaxClaimWaitMs].
	WaitMs uint64 `json:"wait_ms,omitempty"`
	// Start also records the first start of each [Rerunnable] process, as
	// [Processes.RecordFirstStarted] would, unless its cancellation has been requested.
	Start bool `json:"start,omitempty"`
	// Prefetch is how many of the Limit processes the caller cannot start at once. For those, the
	// claim stops at the first process that a short delay or the caller's death could harm: see
	// spec 5.33. It excludes WaitMs.
	Prefetch int `json:"prefetch,omitempty"`
	// HandlerVersions has the caller's version for some of Kinds, each at most once. A process with
	// a [ProcessRuns.HandlerVersion] goes only to a claim with at least that version. See spec
	// 9.13.
	HandlerVersions []HandlerVersion `json:"handler_versions,omitempty"`
	// DerivesKeys means that the caller uses [ParentLink.KeyID]. Otherwise it gets no process that has one.
	DerivesKeys bool `json:"derives_keys,omitempty"`
	// IsolateCrashes gives the owner at most one process at a time whose last two leases were lost,
	// so that a job which crashes its worker does not use up the attempts of the others. See spec
	// A25.
	IsolateCrashes bool `json:"isolate_crashes,omitempty"`
	// Workflows has the caller's workflows for some of Kinds, each at most once. See spec 17.1.
	Workflows []WorkflowHandler `json:"workflows,omitempty"`
	// Language, such as "go", declares that the caller's plain handlers record turns, as workflows do.
	// Below storage format 8, the claim fails with Unsupported. See spec A25.
	Language string `json:"language,omitempty"`
}

// WorkflowHandler declares that a worker has a workflow for a kind.
type WorkflowHandler struct {
	Kind string `codec:"1,omitempty" form:"kind"`
	// Language, such as "python", has up to 32 bytes. Version is from 1 to 1,000.
	Language string `codec:"2,omitempty" form:"language"`
	Version  uint32 `codec:"3,omitempty" form:"version"`
	// AlsoPlain means that the worker has a plain handler for the kind as well.
	AlsoPlain bool `codec:"4,omitempty" form:"also_plain,omitempty"`
}

// HandlerVersion is the version, from 1 to 1,000, of a worker's handler for a kind.
type HandlerVersion struct {
	Kind    string `codec:"1,omitempty" form:"kind"`
	Version uint32 `codec:"2,omitempty" form:"version"`
}

// ClaimedProcess is a process leased by [Queue.ClaimNext].
type ClaimedProcess struct {
	Lease  ProcessLease  `json:"lease"`
	Record ProcessRecord `json:"record"`
	// Attempt is how many times the process has been dispatched, including this time.
	Attempt uint64 `json:"attempt"`
	// EmptyLog means that the process has no events, so the caller need not read them.
	EmptyLog bool `json:"empty_log,omitempty"`
}

// ProcessPolicy holds the priority, retry policy, timeouts and labels of a process. The registry
// enforces it, whichever worker runs the process. It is not part of the registration hash.
type ProcessPolicy struct {
	// Priority orders dispatch, highest first. The maximum is [MaxPriority].
	Priority uint8 `codec:"1,omitempty" form:"priority,omitempty"`
	// MaxFailures is the number of failed attempts at which the process fails permanently. 0 means
	// unlimited.
	MaxFailures uint64 `codec:"2,omitempty" form:"max_failures,omitempty"`
	// Backoff is the delay before a failed attempt is retried.
	Backoff Backoff `codec:"3,omitempty" form:"backoff,omitempty"`
	// AttemptMs is the timeout of one attempt, after which its lease cannot be renewed. 0 means no
	// timeout.
	AttemptMs uint64 `codec:"4,omitempty" form:"attempt_ms,omitempty"`
	// TotalMs is the overall timeout, measured from registration. Once it has elapsed, the process
	// fails as soon as it has no live lease. 0 means no timeout.
	TotalMs uint64 `codec:"5,omitempty" form:"total_ms,omitempty"`
	// Labels are for display and filtering. They are sorted by key.
	Labels []Label `codec:"6,omitempty" form:"labels,omitempty"`
	// CleanupMs gives a started process this long to clean up after a cancel request. The request
	// then makes it ready instead of finishing it.
	CleanupMs uint64 `codec:"7,omitempty,format=3" form:"cleanup_ms,omitempty"`
}

// Backoff configures exponential backoff. The delay is FirstMs after the first failure, and
// FactorPercent percent of the previous delay after each later one, capped at LongestMs.
type Backoff struct {
	FirstMs uint64 `codec:"1,omitempty" form:"first_ms,omitempty"`
	// FactorPercent is at least 100. 0 means 200, which doubles the delay each time.
	FactorPercent uint64 `codec:"2,omitempty" form:"factor_percent,omitempty"`
	// LongestMs defaults to [MaxDelayMs].
	LongestMs uint64 `codec:"3,omitempty" form:"longest_ms,omitempty"`
}

// Label is a key-value pair attached to a process.
type Label struct {
	Key   string `codec:"1,omitempty"`
	Value string `codec:"2,omitempty"`
}

// Moment is a future time, relative or absolute. At most one field may be set, and the zero value
// means no time.
type Moment struct {
	// AfterMs is a delay from the call, at most [MaxDelayMs]. It is measured in lease time, which
	// stops while the cluster is unavailable.
	AfterMs uint64 `codec:"1,omitempty" form:"after_ms,omitempty"`
	// AtMs is a time on the cluster clock, in Unix milliseconds.
	AtMs uint64 `codec:"2,omitempty" form:"at_ms,omitempty"`
}

// Retry holds the options of [Queue.ReleaseForRetry].
type Retry struct {
	// NotBefore is when the process may be dispatched again. If it is zero, that is after the
	// policy's backoff for a failed attempt, and immediately otherwise.
	NotBefore Moment
	// Failure is why the attempt failed, or nil if it did not.
	Failure *RunFailure
	// Unstarted means that the holder did nothing with the process. If this was its first dispatch,
	// that then counts as no attempt. It excludes the other fields.
	Unstarted bool
	// Uncounted shows Failure as the last failure, with a growing backoff, but does not count it
	// toward [ProcessPolicy.MaxFailures].
	Uncounted bool
}

// RunFailure describes why an attempt failed. The caller supplies Code and Message.
type RunFailure struct {
	Code    string `codec:"1,omitempty" form:"code"`
	Message string `codec:"2,omitempty" form:"message"`
	// AtMs and Owner are set by the registry to the time of the failure and the attempt's owner.
	AtMs  uint64              `codec:"3,omitempty" form:"at_ms,omitempty"`
	Owner *LeaseOwnerIdentity `codec:"4,omitempty" form:"owner"`
}

// Parking lists the conditions that a suspended process waits for without occupying a worker. The
// first one that is met makes the process ready.
type Parking struct {
	// EventTypes waits for an event of one of these types, at most [MaxParkedEventTypes], whose
	// sequence number is greater than AfterSequence, the last one that the worker has seen.
	EventTypes    []string `codec:"1,omitempty" form:"event_types,omitempty"`
	AfterSequence uint64   `codec:"2,omitempty" form:"after_sequence,omitempty"`
	Until         Moment   `codec:"3,omitempty" form:"until,omitempty"`
	// ProcessID waits for that process to finish.
	ProcessID string `codec:"4,omitempty" form:"process_id,omitempty"`
	// Children has at most [MaxChildWaits] conditions on at most [MaxChildren] processes in all.
	Children []ChildWait `codec:"5,omitempty,format=3" form:"children,omitempty"`
	// Provisional means that a branch of the handler may still be running, so the process wakes by
	// itself unless a [SuspensionUpdate] confirms the suspension. See spec 9.14.
	Provisional bool `codec:"6,omitempty,format=4" form:"provisional,omitempty"`
	// Signals and Questions name what a job waits for, for its [ProcessView]. They wake nothing. A
	// job that was suspended before storage format 4 has none.
	Signals   []string `codec:"7,omitempty,format=4" form:"signals,omitempty"`
	Questions []string `codec:"8,omitempty,format=4" form:"questions,omitempty"`
	// Permits waits until one of the lease's requests for a permit stops waiting.
	Permits bool `codec:"9,omitempty,format=4" form:"permits,omitempty"`
}

// ProcessUpdate is a partial update. Fields that are set replace the stored values, except for
// EventTypes, which are added.
type ProcessUpdate struct {
	Policy *ProcessPolicy
	// NotBefore replaces the process's delay and lifts its suspension. The zero [Moment] makes it
	// ready.
	NotBefore *Moment
	// EventTypes that the process already declares must match their declarations.
	EventTypes []ProcessEventType
	// LimitKeys replaces the process's limit keys. A live lease keeps the keys that it has.
	LimitKeys *LimitKeys
	// Suspension confirms a provisional suspension, or wakes the process.
	Suspension *SuspensionUpdate
	// Lenient sets [ProcessRuns.Lenient].
	Lenient bool
	// IfPolicy makes the update a compare-and-set: it fails with ReplayConflict unless the process
	// has this policy.
	IfPolicy *ProcessPolicy
}

// SuspensionUpdate is what a worker reports about a job that it has suspended. It changes nothing
// unless the job is still suspended by that lease. See spec 9.14.
type SuspensionUpdate struct {
	// FencingToken is that of the lease that suspended the job.
	FencingToken uint64 `codec:"1,omitempty" form:"fencing_token"`
	// Late wakes the job. If it is nil, the suspension is confirmed.
	Late *LateCall `codec:"2,omitempty" form:"late"`
}

// LateCall is a call that a branch of a handler made after its job had been suspended.
type LateCall struct {
	// Path is empty if the job woke because its suspension was never confirmed.
	Path string `codec:"1,omitempty" form:"path,omitempty"`
	// AtMs is the time since the handler began.
	AtMs uint64 `codec:"2,omitempty" form:"at_ms,omitempty"`
}

// ProcessRuns is the attempt history and scheduling state of a process.
type ProcessRuns struct {
	// Attempts is how many times [Queue.ClaimNext] has dispatched the process.
	Attempts uint64 `codec:"1,omitempty" form:"attempts,omitempty"`
	// Failures counts the failed attempts: those released with a failure, and those whose lease
	// expired or whose holder died.
	Failures    uint64      `codec:"2,omitempty" form:"failures,omitempty"`
	LastFailure *RunFailure `codec:"3,omitempty" form:"last_failure"`
	// NotBeforeMs is when the process may next be dispatched, on the cluster clock, or 0 if it is
	// not delayed. A cluster outage can postpone it. A process that finishes unsuccessfully retains
	// its delay, though not a backoff, for [Lives.ContinueProcess].
	NotBeforeMs uint64 `codec:"4,omitempty" form:"not_before_ms,omitempty"`
	// Parked is what the process waits for, or nil if it is not suspended.
	Parked *Parking `codec:"5,omitempty" form:"parked"`
	// PastLeases lists the last [MaxPastLeases] past leases, newest last.
	PastLeases []PastLease `codec:"6,omitempty" form:"past_leases,omitempty"`
	// FailingSteps lists the steps of a running job that have a failed attempt and no outcome yet,
	// at most [MaxFailingSteps], newest last. Step retries do not count as Failures.
	FailingSteps []StepFailure `codec:"7,omitempty,format=3" form:"failing_steps,omitempty"`
	// Warnings lists the last [MaxWarnings] warnings that workers recorded for the job, such as a
	// signal that could not be decoded, newest last. Each is truncated to [MaxWarningBytes]. They
	// remain when the job finishes.
	Warnings []string `codec:"8,omitempty,format=3" form:"warnings,omitempty"`
	// Cancellation is set by a cancel request that did not finish the process at once, came from
	// its parent, or was forced.
	Cancellation *Cancellation `codec:"9,omitempty,format=3" form:"cancellation"`
	// FailureRead means that the job which caused this process has recorded its failure, and may
	// have done the work in another way. It is not set for a failure that was recorded before
	// storage format 3.
	FailureRead bool `codec:"10,omitempty,format=3" form:"failure_read,omitempty"`
	// HandlerVersion is the version of the handler that started the job, or 0 if it declared none. A job
	// with a version or a Language is replayed strictly, unless an operator has set Lenient. See spec 9.13.
	HandlerVersion uint32 `codec:"11,omitempty,format=4" form:"handler_version,omitempty"`
	Lenient        bool   `codec:"12,omitempty,format=4" form:"lenient,omitempty"`
	// LateCall is set when a late call or the lack of a confirmation wakes the job, until it is
	// suspended again or finishes. It is also set, and empty, after a worker has released a job that has
	// FailingSteps. See spec 9.14.
	LateCall *LateCall `codec:"13,omitempty,format=4" form:"late_call"`
	// Usage is nil until a step of the job or of an attached descendant has been charged. See spec 13.5.
	Usage *Usage `codec:"14,omitempty,format=4" form:"usage"`
	// Successor is the job that got the unread signals of [Conversations.SignalOrRegister] when this one
	// completed.
	Successor string `codec:"15,omitempty,format=4" form:"successor,omitempty"`
	// Workflow is the language of the workflow that started the job, such as "python". It is empty for
	// a plain job. See spec 17.1.
	Workflow string `codec:"16,omitempty,format=5" form:"workflow,omitempty"`
	// FailureHandler is set once a job with [ProcessRegistration.OnFailure] has failed.
	FailureHandler *FailureHandler `codec:"17,omitempty,format=5" form:"failure_handler"`
	// FailureOf is set if the job handles the failure of another.
	FailureOf *FailureLink `codec:"18,omitempty,format=5" form:"failure_of"`
	// Language is the [ClaimNextRequest.Language] of the latest claim of a plain job.
	Language string `codec:"19,omitempty,format=8" form:"language,omitempty"`
	// Journal is [JournalTurns], [JournalTrace], or empty if claims with and without a language may
	// take the job. See spec A25.
	Journal string `codec:"20,omitempty,format=8" form:"journal,omitempty"`
}

// The values of [ProcessRuns.Journal].
const (
	// JournalTurns marks a plain job for which a claim with a language has recorded a call. Only
	// claims with that language get the job.
	JournalTurns = "turns"
	// JournalTrace marks a plain job that was released with the failure "journal_outdated". Only claims
	// without a language get the job.
	JournalTrace = "trace"
)

// Limits on [ProcessRuns.FailingSteps] and [ProcessRuns.Warnings]. The job's events have the full
// texts.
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
	// Code and Message describe the error. Each is truncated to [MaxStepFailureMessageBytes].
	Code    string `codec:"2,omitempty" form:"code,omitempty"`
	Message string `codec:"3,omitempty" form:"message,omitempty"`
	// Attempts counts the failed attempts of the step so far.
	Attempts uint64 `codec:"4,omitempty" form:"attempts,omitempty"`
	// AtMs is when the failure was recorded, on the cluster clock.
	AtMs uint64 `codec:"5,omitempty" form:"at_ms,omitempty"`
}

// PastLease records who held an earlier lease and how that attempt turned out.
type PastLease struct {
	OwnerID      string `codec:"1,omitempty"`
	FencingToken uint64 `codec:"2,omitempty"`
	ClaimedAtMs  uint64 `codec:"3,omitempty"`
	// EndedAtMs is when the lease was released, was taken over, or expired.
	EndedAtMs uint64 `codec:"4,omitempty"`
	// Code and Message describe the failure, and are empty if the attempt did not fail. Message is
	// truncated to [MaxPastLeaseMessageBytes].
	Code    string `codec:"5,omitempty"`
	Message string `codec:"6,omitempty"`
}

// WorkCount counts the unfinished processes of one kind.
type WorkCount struct {
	Kind string `json:"kind"`
	// Ready counts the processes that can be dispatched, Running those that a worker is running,
	// and Waiting all others.
	Ready   uint64 `json:"ready"`
	Running uint64 `json:"running"`
	Waiting uint64 `json:"waiting"`
	// Failing counts those whose last attempt failed or that are retrying a step.
	Failing uint64 `json:"failing"`
	// OldestReadyMs is when the oldest ready process was registered, or 0 if there is none.
	OldestReadyMs uint64 `json:"oldest_ready_ms,omitempty"`
	// HeldBack counts the throttled processes: waiting ones that would be ready but for a limit or
	// a pause.
	HeldBack uint64 `json:"held_back,omitempty"`
	// Questions counts their open questions.
	Questions uint64 `json:"questions,omitempty"`
}
