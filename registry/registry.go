package registry

import "context"

// Registry is the core API of a process registry. Every method is safe for concurrent use and,
// except for PruneTerminalProcesses, is one atomic read or write. Errors have type [*Error]. A
// write that fails with an error that is not definite may still have been applied; see
// [IsDefinite].
//
// Each method's comment lists only its specific errors. Any method can also return InvalidArgument
// or TooLarge for bad arguments, and NotLeader, NoLeader, Overloaded, Corrupt or Internal if the
// cluster cannot serve the call. Writes can also return OutcomeUnknown, and SessionExpired if they
// carry a [SessionStamp].
//
// An idempotent write is safe to retry after OutcomeUnknown: the retry has no further effect, and
// its response can stand in for the lost one. A [SessionStamp] makes any write idempotent.
//
// A write with a [Fence] succeeds only while that lease is the process's current one. A nil fence
// makes the write unfenced. The read level, request ID and response header travel in the context;
// see [CallOptions].
type Registry interface {
	Processes
	Events
	Handles
	Leases
	Retention
}

// Processes registers, reads and completes processes.
type Processes interface {
	// DurabilityTier reports whether acknowledged writes survive a restart.
	DurabilityTier() DurabilityTier

	// RegisterProcess creates a process. It is idempotent: if an equal registration is already
	// stored, its record is returned unchanged, even if the process has finished. See spec 5.2.
	// If another process holds its [UniqueKey] or [DebounceKey], that one's record is returned.
	//
	// Errors: InvalidArgument, TooLarge, AlreadyExists (a different registration has this ID).
	RegisterProcess(ctx context.Context, registration ProcessRegistration) (ProcessRecord, error)

	// SetExternalRef attaches an external reference to a running or finished process. It is
	// idempotent. See spec 5.3.
	//
	// Errors: NotFound, AlreadyExists (a different reference is attached), Fenced.
	SetExternalRef(ctx context.Context, processID string, ref ProcessExternalRef, fence *Fence) (ProcessRecord, error)

	// GetProcess returns the record of a process. See spec 5.22 and A7.
	//
	// Errors: NotFound.
	GetProcess(ctx context.Context, processID string) (ProcessRecord, error)

	// ListProcesses returns a page of the records that match the filter, ordered by ID. The zero
	// filter selects running processes. See spec 5.23 and A15.
	ListProcesses(ctx context.Context, filter ProcessListFilter, page PageRequest) (Page[ProcessRecord], error)

	// ListNonTerminal returns a page of all running processes, ordered by ID. See spec 5.25 and
	// A15.
	ListNonTerminal(ctx context.Context, page PageRequest) (Page[ProcessRecord], error)

	// CompleteProcess finishes a process by appending the terminal event for the output's kind. It
	// does not release the lease. If the process has already finished with an equal output
	// (ignoring evidence.epoch_ms), the record is returned unchanged. The call is thus idempotent
	// for as long as the fence, if given or required, is current. See spec 5.17 and A20.
	//
	// Errors: InvalidArgument, NotFound, Fenced, ReplayConflict, Terminal.
	CompleteProcess(ctx context.Context, processID string, output ProcessAwaitOutput, fence *Fence) (ProcessRecord, error)

	// RecordFirstStarted records who started the process. It is idempotent: only the first call has
	// an effect, and later calls return the record unchanged, so compare the recorded owner with
	// your own. See spec 5.18.
	//
	// Errors: NotFound, Fenced.
	RecordFirstStarted(ctx context.Context, processID string, started ProcessStarted, fence *Fence) (ProcessRecord, error)

	// RequestProcessAbandon records a request to abandon the process. It is idempotent: only the
	// first call has an effect. See spec 5.19.
	//
	// Errors: NotFound, Fenced, Terminal.
	RequestProcessAbandon(ctx context.Context, processID string, request AbandonRequest, fence *Fence) (ProcessRecord, error)

	// SetProcessWait records what the process is waiting for, replacing any earlier wait. A retry
	// also overwrites a wait that was set in the meantime. See spec 5.20.
	//
	// Errors: NotFound, Fenced, Terminal.
	SetProcessWait(ctx context.Context, processID string, wait WaitState, fence *Fence) (ProcessRecord, error)

	// ClearProcessWait removes the wait, if any, of a running or finished process. A retry also
	// removes a wait that was set in the meantime. See spec 5.21.
	//
	// Errors: NotFound, Fenced.
	ClearProcessWait(ctx context.Context, processID string, fence *Fence) (ProcessRecord, error)
}

// Events appends to and reads the event logs of processes, and tracks acknowledged wakes.
type Events interface {
	// AppendEvent appends an event and applies the effects that its type declares. With a replay
	// key it is idempotent: if an event with the same key, type and payload is stored, that event
	// is returned. Without a key, a retry appends a duplicate. See spec 5.12.
	//
	// Errors: InvalidArgument, TooLarge, NotFound, Fenced, ReplayConflict, UndeclaredEvent,
	// MissingReplayKey, PayloadRejected, Terminal.
	AppendEvent(ctx context.Context, processID string, request ProcessEventAppendRequest, fence *Fence) (ProcessEventAppendResult, error)

	// EventsAfter returns a page of the events after afterSequence, in order. See spec 5.13 and
	// A15.
	//
	// Errors: NotFound, LifeEnded (the process was pruned after the page token was issued).
	EventsAfter(ctx context.Context, processID string, afterSequence uint64, page PageRequest) (Page[ProcessEvent], error)

	// CountEventsThrough counts the events of a type up to and including upToSequence. See
	// spec 5.14.
	//
	// Errors: NotFound.
	CountEventsThrough(ctx context.Context, processID, eventType string, upToSequence uint64) (uint64, error)

	// RecentEvents returns a page of the last limit events, oldest first. See spec 5.15 and A15.
	//
	// Errors: NotFound, LifeEnded.
	RecentEvents(ctx context.Context, processID string, limit uint64, page PageRequest) (Page[ProcessEvent], error)

	// WakeEventsAfter returns a page of the events after afterSequence that have an unacknowledged
	// wake, in order, whether or not the wake had a target. See spec 5.16 and A15.
	//
	// Errors: NotFound, LifeEnded.
	WakeEventsAfter(ctx context.Context, processID string, afterSequence uint64, page PageRequest) (Page[ProcessEvent], error)

	// AckWake permanently acknowledges the wake at a sequence number. The event does not need to
	// exist yet. A sequence number above [MaxEventSequence] is accepted but not stored. It is
	// idempotent. See spec 5.24.
	//
	// Errors: NotFound.
	AckWake(ctx context.Context, processID string, sequence uint64) error
}

// Handles manages handle grants, which give session scopes access to processes.
type Handles interface {
	// GrantHandle gives a scope access to a running or finished process, replacing the descriptor
	// of any earlier grant. A retry also overwrites changes made in the meantime. See spec 5.4 and
	// A16.
	//
	// Errors: NotFound, TooLarge (the session has too many grants).
	GrantHandle(ctx context.Context, scope SessionScope, processID string, descriptor ProcessHandleDescriptor) (ProcessHandleGrant, error)

	// RevokeHandle removes a handle grant, if it exists. A retry also removes a grant made in the
	// meantime. See spec 5.5.
	RevokeHandle(ctx context.Context, scope SessionScope, processID string) error

	// TransferHandleGrants atomically moves handle grants to another scope. It is not idempotent: a
	// retry returns NotGranted, because the grants have moved. See spec 5.6 and A16.
	//
	// Errors: NotGranted, TooLarge (too many IDs, or the session has too many grants).
	TransferHandleGrants(ctx context.Context, from, to SessionScope, processIDs []string) error

	// ListHandleGrants returns a page of the handle grants of exactly this scope, ordered by
	// process ID, with the current records of their processes, running or finished. See spec 5.7
	// and A15.
	ListHandleGrants(ctx context.Context, scope SessionScope, page PageRequest) (Page[ProcessHandleGrantEntry], error)

	// ListLiveHandleGrants is like ListHandleGrants but lists only running processes. See spec 5.8.
	ListLiveHandleGrants(ctx context.Context, scope SessionScope, page PageRequest) (Page[ProcessHandleGrantEntry], error)

	// HasHandleGrant reports whether exactly this scope has a handle grant for the process. It
	// returns false for an unknown process or scope. See spec 5.9.
	HasHandleGrant(ctx context.Context, scope SessionScope, processID string) (bool, error)

	// HandleGrantsForProcess returns a page of a process's handle grants, ordered by session ID and
	// scope ID. See spec 5.10.
	//
	// Errors: NotFound.
	HandleGrantsForProcess(ctx context.Context, processID string, page PageRequest) (Page[ProcessHandleGrant], error)

	// DeleteSessionProcessState removes all handle grants of a session and its frames, and clears
	// the session as a wake target. A retry changes nothing but reports zero counts: only the first
	// response lists the orphaned processes. See spec 5.11.
	DeleteSessionProcessState(ctx context.Context, sessionID string) (ProcessSessionDeleteReport, error)
}

// Leases manages leases, which give each process at most one owner at a time. TTLs are in
// milliseconds, at most [MaxLeaseTTLMs]. A lease with a TTL of 0 is already expired when granted.
type Leases interface {
	// ClaimProcessLease acquires the lease of a process. A free, released or expired lease is
	// granted with a new fencing token. A lease that the caller already holds is extended and keeps
	// its token, so the call is idempotent for one incarnation. If another owner holds the lease,
	// the outcome is Busy, which is not an error. See spec 5.26 and A6.
	//
	// Errors: InvalidArgument, NotFound, Terminal, Busy (an earlier process has its serial key).
	ClaimProcessLease(ctx context.Context, processID string, owner LeaseOwnerIdentity, ttlMs uint64) (ProcessLeaseClaimOutcome, error)

	// ReclaimProcessLease takes over a live lease whose holder the caller has found dead; observed
	// is the lease that the caller saw. If there is no live lease, it acts as a claim. It is not
	// idempotent: a retry returns Busy with the caller's own lease, which ClaimProcessLease can
	// then recover. See spec 5.27, A5 and A6.
	//
	// Errors: InvalidArgument, NotFound, Terminal, Busy (an earlier process has its serial key).
	ReclaimProcessLease(ctx context.Context, processID string, owner LeaseOwnerIdentity, observed ProcessLease, verdict HolderVerdict, ttlMs uint64) (ProcessLeaseClaimOutcome, error)

	// RenewProcessLease sets the caller's live lease to expire ttlMs from now, which may shorten
	// it. It is safe to retry. See spec 5.28.
	//
	// Errors: InvalidArgument, LeaseExpired.
	RenewProcessLease(ctx context.Context, lease ProcessLease, ttlMs uint64) (ProcessLease, error)

	// GetProcessLease returns the lease of a process, even if it has expired. It returns nil if
	// there is no lease or no such process. See spec 5.29 and A7.
	GetProcessLease(ctx context.Context, processID string) (*ProcessLease, error)

	// CompleteProcessLease releases the lease with the given token. If the token is not current,
	// the call succeeds and changes nothing, so it is idempotent. See spec 5.30.
	CompleteProcessLease(ctx context.Context, completion ProcessLeaseCompletion) error
}

// Retention deletes finished processes. [Pruning] adds filters and automatic retention rules.
type Retention interface {
	// PruneTerminalProcesses deletes every finished process that was last updated before the
	// cutoff, with its events, wake acknowledgments, handle grants and lease. It spares a job that
	// another job still needs. It is atomic only per process, so some may have been deleted when it
	// fails. A retry deletes and reports only the rest. See spec 5.31 and A10.
	PruneTerminalProcesses(ctx context.Context, cutoffEpochMs uint64) (ProcessPruneReport, error)
}

// ProcessPruneReport counts what a prune call deleted.
type ProcessPruneReport struct {
	PrunedProcesses uint64 `json:"pruned_processes"`
	PrunedEvents    uint64 `json:"pruned_events"`
	// SparedJobs counts the selected jobs that were not deleted, because another job still needs them.
	SparedJobs uint64 `json:"spared_jobs,omitzero"`
}

// DurabilityTier says whether acknowledged writes survive a restart.
type DurabilityTier uint8

// Values of [DurabilityTier]. TierInline keeps everything in memory.
const (
	TierInline  DurabilityTier = 1
	TierDurable DurabilityTier = 2
)

// Sessions manages client sessions, which deduplicate retried writes so that each takes effect
// exactly once. A client opens a session and attaches a request ID to each write with
// [WithSession]. A retry carries the same ID and receives the cached response.
//
// Responses are cached until the client's [SessionStamp.Floor] passes them, up to
// [MaxSessionAnswers] and [MaxSessionAnswerBytes]. A session lasts until it is closed, or expires
// after [SessionTTLMs] of lease time without a write. Implementations are safe for concurrent use.
// See spec A9.
type Sessions interface {
	// OpenSession opens a client session and returns its ID. It is safe to retry, because unused
	// sessions expire.
	//
	// Errors: NotLeader, NoLeader, Overloaded (too many sessions), OutcomeUnknown.
	OpenSession(ctx context.Context) (string, error)

	// CloseSession closes a client session. It is idempotent: closing an unknown session is not an
	// error.
	//
	// Errors: InvalidArgument, NotLeader, NoLeader, OutcomeUnknown.
	CloseSession(ctx context.Context, id string) error

	// SettleWrite resolves the outcome of a write. If the write has not been applied, it never will
	// be, even if a delayed attempt arrives later. It is idempotent.
	//
	// Errors: InvalidArgument, SessionExpired (the response has been evicted), NotLeader, NoLeader,
	// Overloaded, OutcomeUnknown.
	SettleWrite(ctx context.Context, stamp SessionStamp) (WriteOutcome, error)
}

// WriteOutcome is the result of [Sessions.SettleWrite].
type WriteOutcome struct {
	// Done is true if the write was applied or rejected. If it is false, the write will never be
	// applied.
	Done bool
	// Refusal is the error with which the write was rejected, or nil.
	Refusal *Error
	// Revision is the revision of the state after the write.
	Revision uint64
}

// Fences validates fencing tokens for external resources, such as a bucket, a device or another
// database, that receive a token with each request. Implementations are safe for concurrent use.
// See spec A24.
type Fences interface {
	// CheckFence reports whether a fencing token belongs to the process's current lease. The read
	// is always linearizable: it observes every lease grant acknowledged before the call.
	//
	// Errors: InvalidArgument, NotFound (the resource must then reject the request).
	CheckFence(ctx context.Context, processID string, fencingToken uint64) (FenceStatus, error)
}

// FenceStatus describes a fencing token at the time of the check. A newer lease may be granted
// before the response arrives, so a resource must also remember the highest token that it has
// accepted for each process and reject lower ones.
type FenceStatus struct {
	// Current is true if the token's lease is neither superseded nor released, so that a write with
	// its fence would succeed. The lease may have expired, but no other owner has started.
	Current bool `json:"current"`
	// Live is true if the token is current and its lease has not expired.
	Live bool `json:"live"`
	// FencingToken is the latest token granted for the process, or 0.
	FencingToken uint64 `json:"fencing_token"`
	// LeaseTimeLeftMs is the time until a live lease expires, and otherwise 0. It can overestimate
	// by about a second, the age of the last log entry.
	LeaseTimeLeftMs uint64 `json:"lease_time_left_ms"`
	// RestoredFromMs is set for a process that was registered or restarted after a restore or recovery of the cluster.
	// It is the time of the last write that survived. After that, a lost process may have had the same ID.
	RestoredFromMs uint64 `json:"restored_from_ms,omitempty"`
	// TimedOut is true if the process is unfinished, and its overall timeout or its time for cleanup has elapsed.
	TimedOut bool `json:"timed_out,omitempty"`
}
