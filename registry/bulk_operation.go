package registry

import "context"

// Bulks manages bulk operations, which apply an action once to every process that matches a filter.
// The cluster runs them in the background, so they survive leader changes and do not need the
// caller to stay connected. Implementations are safe for concurrent use. See spec A33.
type Bulks interface {
	// StartBulk creates a bulk operation and returns it. A retry without a [SessionStamp] starts a
	// second one.
	//
	// Errors: InvalidArgument (for example, an empty filter), TooLarge.
	StartBulk(ctx context.Context, spec BulkSpec) (BulkRecord, error)

	// PreviewBulk is a dry run of StartBulk. It scans all processes and changes nothing.
	//
	// Errors: as for StartBulk.
	PreviewBulk(ctx context.Context, spec BulkSpec) (BulkPreview, error)

	// SetBulkState pauses, resumes or permanently stops a bulk operation. It is idempotent.
	//
	// Errors: NotFound, InvalidArgument (it has finished).
	SetBulkState(ctx context.Context, id uint64, state BulkState, reason string) (BulkRecord, error)

	// RemoveBulk deletes a finished bulk operation and its list of skipped processes.
	//
	// Errors: NotFound, InvalidArgument (it has not finished).
	RemoveBulk(ctx context.Context, id uint64) error

	// GetBulk returns a bulk operation.
	//
	// Errors: NotFound.
	GetBulk(ctx context.Context, id uint64) (BulkRecord, error)

	// ListBulks returns a page of bulk operations, newest first.
	ListBulks(ctx context.Context, page PageRequest) (Page[BulkRecord], error)

	// ListBulkRefusals returns a page of the processes that a bulk operation skipped, ordered by
	// ID.
	//
	// Errors: NotFound.
	ListBulkRefusals(ctx context.Context, id uint64, page PageRequest) (Page[BulkRefusal], error)
}

// MaxBulks is how many bulk operations are retained. A new one evicts the oldest finished one.
const MaxBulks = 1000

// BulkAction is the action that a bulk operation applies to each process.
type BulkAction uint8

// Values of [BulkAction].
const (
	// BulkContinue and BulkRestart apply [Lives.ContinueProcess] to processes that finished
	// unsuccessfully.
	BulkContinue BulkAction = 1
	BulkRestart  BulkAction = 2
	// BulkCancel requests cancellation of unfinished processes.
	BulkCancel BulkAction = 3
	// BulkRelease makes delayed or suspended processes ready.
	BulkRelease BulkAction = 4
)

// Continues reports whether the action starts a new generation of each process.
func (a BulkAction) Continues() bool { return a == BulkContinue || a == BulkRestart }

// BulkState is the lifecycle state of a bulk operation.
type BulkState uint8

// Values of [BulkState].
const (
	BulkRunning BulkState = 1
	BulkPaused  BulkState = 2
	BulkStopped BulkState = 3
	BulkDone    BulkState = 4
)

// Ended reports whether the bulk operation has finished and will make no further changes.
func (s BulkState) Ended() bool { return s == BulkStopped || s == BulkDone }

// BulkSpec defines a bulk operation: an action and the processes to apply it to.
type BulkSpec struct {
	Action BulkAction `codec:"1,omitempty"`
	// Filter must not be empty. For continue and restart, its status defaults to failed.
	Filter ProcessListFilter `codec:"2"`
	// From, IncludeOnce and Reason have the same meaning as in [Continuation].
	From        string `codec:"3,omitempty"`
	IncludeOnce bool   `codec:"4,omitempty"`
	Reason      string `codec:"5,omitempty"`
	// OverMs spreads the changes evenly over this duration, at most [MaxDelayMs].
	OverMs uint64 `codec:"6,omitempty"`
	// Rerun is as in [Continuation]. A process is skipped unless every name matches.
	Rerun *Rerun `codec:"7,omitempty,format=6"`
	// Force is as in [Continuation].
	Force bool `codec:"8,omitempty,format=8"`
}

// BulkRecord is the current state of a bulk operation.
type BulkRecord struct {
	ID     uint64     `json:"id"`
	Action BulkAction `json:"action"`
	// Description is a human-readable summary of the filter and options.
	Description string `json:"description"`
	By          Author `json:"by"`
	Reason      string `json:"reason,omitempty"`
	BeganAtMs   uint64 `json:"began_at_ms"`

	State BulkState `json:"state"`
	// Halted records who paused or stopped the operation. The name is empty if the cluster did.
	Halted    *Pause `json:"halted,omitempty"`
	EndedAtMs uint64 `json:"ended_at_ms,omitempty"`
	// Selecting is true while Selected is still growing. No process is changed until selection is
	// complete.
	Selecting bool   `json:"selecting,omitempty"`
	Selected  uint64 `json:"selected"`
	// Done counts the selected processes that were changed, and Refused the skipped ones by reason.
	// Children counts the additional processes that were continued with their parents.
	Done     uint64      `json:"done"`
	Refused  []BulkCount `json:"refused,omitempty"`
	Children uint64      `json:"children,omitempty"`
}

// BulkCount is the number of processes that share a skip reason or a failure cause.
type BulkCount struct {
	Name  string `codec:"1,omitempty" json:"name"`
	Count uint64 `codec:"2,omitempty" json:"count"`
}

// BulkPreview is the result of a dry run of a bulk operation.
type BulkPreview struct {
	Selected uint64      `json:"selected"`
	Refused  []BulkCount `json:"refused,omitempty"`
	// Busy counts the selected processes that would first have to wait for a lease to be released
	// or to expire.
	Busy     uint64 `json:"busy,omitempty"`
	Children uint64 `json:"children,omitempty"`
	// Causes counts the selected processes by "KIND: CODE". It lists the [MaxPreviewed] most
	// frequent causes.
	Causes []BulkCount `json:"causes,omitempty"`
	// Delayed counts the processes to be changed that have a delay or backoff. A continue or restart
	// keeps the delay, and a release cuts it short. The earliest and the latest are due at
	// FirstDueMs and LastDueMs on the cluster clock.
	Delayed    uint64 `json:"delayed,omitempty"`
	FirstDueMs uint64 `json:"first_due_ms,omitempty"`
	LastDueMs  uint64 `json:"last_due_ms,omitempty"`
}

// BulkRefusal explains why a bulk operation skipped a selected process.
type BulkRefusal struct {
	ProcessID string `json:"process_id"`
	// Reason is an enum value such as "pruned". Spec A33 lists them all.
	Reason string `json:"reason"`
	// OtherID is the child, parent or retry that the reason refers to, if any.
	OtherID string `json:"other_id,omitempty"`
}
