package registry

import "context"

// Locks has the calls that wait for locks and observe them. A lock is a process that only names a
// lease, so it is renewed and released with the calls of [Leases]. Most applications use client.Lock
// and client.ObserveLocks instead. Implementations are safe for concurrent use. See spec 20.
type Locks interface {
	// AcquireLock claims the lease of a lock when the caller's turn has come, first come first served.
	// One call waits only briefly, so a waiter repeats it with the place that it has returned.
	//
	// Errors: InvalidArgument (also if the name is the ID of a job), TooLarge, NotFound, Terminal,
	// AlreadyExists (another process has the ID of a slot), Overloaded, and those of
	// RegisterProcess.
	AcquireLock(ctx context.Context, request LockRequest) (LockOutcome, error)

	// ListLocks returns a page of locks with their holders and waiters, by name ascending. It also lists
	// any other unfinished [ExternallyOwned] process that has had a lease.
	//
	// Errors: InvalidArgument (also if another kind of process has the filter's name), TooLarge.
	ListLocks(ctx context.Context, filter LockFilter, page PageRequest) (Page[LockStatus], error)

	// AwaitLockChanges waits up to waitMs, and at most [MaxClaimWaitMs], until one of those locks has
	// gained, lost or changed its holder after the cursor. Start with the empty cursor.
	//
	// Errors: InvalidArgument, TooLarge, Overloaded.
	AwaitLockChanges(ctx context.Context, filter LockFilter, cursor string, waitMs uint64) (LockChanges, error)
}

// WithoutLocks returns a context for calls that are about jobs. The process listings and
// SearchProcesses then omit locks, and a call that names a lock fails with InvalidArgument.
func WithoutLocks(ctx context.Context) context.Context {
	options := OptionsFrom(ctx)
	options.WithoutLocks = true
	return WithOptions(ctx, options)
}

// Limits of locks. See spec 20.
const (
	// MaxLockWaitMs is the longest that one call of AcquireLock waits.
	MaxLockWaitMs = 2000
	// MaxLockSlots is the most slots that a semaphore can have.
	MaxLockSlots = 256
)

// LockRequest is one call of a waiter. The caller and the owner's incarnation identify the waiter.
type LockRequest struct {
	Name  string
	Owner LeaseOwnerIdentity
	// TTLMs must be the same in all calls of a waiter.
	TTLMs uint64
	// WaitMs is how long the call may wait. The leader waits for at most [MaxLockWaitMs] and a third of
	// the TTL.
	WaitMs uint64
	// Place is that of the previous outcome, or 0.
	Place uint64
	// KeepPlace says that the caller will call again unless it gets the lock.
	KeepPlace bool
	// Register creates the lock if it is missing. Kind and Temporary apply only then.
	Register bool
	// Kind is "external" if it is empty.
	Kind string
	// Temporary lets the cluster delete the lock once it has been free for 10 s.
	Temporary bool
	// Slots, unless it is 0, asks for any one of so many locks, which are named NAME/slot-0 and so on.
	// While the caller holds one, the name has at most that many holders, whatever others ask for.
	Slots uint32
	// AllowJob accepts the ID of a job, as ClaimProcessLease does.
	AllowJob bool
}

// LockOutcome is the result of one call of a waiter.
type LockOutcome struct {
	// Acquired is the caller's lease, or nil. The other fields are set only if it is nil.
	Acquired *ProcessLease `form:"acquired,omitempty"`
	// Holder is nil if the lock is free, but it is not the caller's turn. Of several holders, it is the
	// one whose lease expires first, preferably on the caller's host.
	Holder *ProcessLease `form:"holder,omitempty"`
	// Place is for the next call.
	Place uint64 `form:"place,omitempty"`
	// RetryAfterMs is the delay before the next call.
	RetryAfterMs uint64 `form:"retry_after_ms,omitempty"`
}

// LockFilter selects the locks that match all of its fields. The zero value selects all.
type LockFilter struct {
	Name   string `form:"name,omitempty"`
	Prefix string `form:"prefix,omitempty"`
	// Held omits the free locks from a list. It has no effect on changes.
	Held bool `form:"held,omitempty"`
}

// LockStatus describes a lock or a slot. Times are on the cluster clock.
type LockStatus struct {
	Name      string `form:"name"`
	Kind      string `form:"kind"`
	Temporary bool   `form:"temporary,omitempty"`
	// Holder is the owner ID of the live lease. It and the next three fields are empty for a free lock.
	Holder       string `form:"holder,omitempty"`
	FencingToken uint64 `form:"fencing_token,omitempty"`
	ClaimedAtMs  uint64 `form:"claimed_at_ms,omitempty"`
	ExpiresAtMs  uint64 `form:"expires_at_ms,omitempty"`
	// WaiterCount counts the waiters in the queue, and Waiters has the first ten. A lock and the slots of
	// its name have one queue. Only a list sets them.
	WaiterCount uint64       `form:"waiter_count,omitempty"`
	Waiters     []LockWaiter `form:"waiters,omitempty"`
}

// LockWaiter is a waiter in the queue of a lock.
type LockWaiter struct {
	OwnerID string `form:"owner_id"`
	SinceMs uint64 `form:"since_ms"`
}

// LockChanges is the result of AwaitLockChanges.
type LockChanges struct {
	// Locks has the present status of the locks that may have changed. A deleted lock is free.
	Locks []LockStatus `form:"locks,omitempty"`
	// Cursor is for the next call.
	Cursor string `form:"cursor"`
	// Relist means that the changes since the given cursor are unknown, as after a failover. The caller
	// lists the locks, and then resumes from Cursor.
	Relist bool `form:"relist,omitempty"`
}
