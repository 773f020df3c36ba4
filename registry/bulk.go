package registry

import "context"

// Bulks change all processes that match a filter, each once. The cluster does the work, through
// changes of the leader and without the caller. It is safe for concurrent use. Spec A33.
//
// All methods can return Unsupported: the cluster runs an older version, or is in an older format.
type Bulks interface {
	// StartBulk stores a bulk and returns it. A repeat without a session stamp starts another one.
	// Errors: InvalidArgument (an empty filter, among others), TooLarge.
	StartBulk(ctx context.Context, spec BulkSpec) (BulkRecord, error)

	// PreviewBulk tells what a bulk would do. It looks at all processes, and changes nothing.
	// Errors: as for StartBulk.
	PreviewBulk(ctx context.Context, spec BulkSpec) (BulkPreview, error)

	// SetBulkState pauses a bulk, lets it run again, or stops it for good. Repeatable. Errors:
	// NotFound, InvalidArgument (it has ended).
	SetBulkState(ctx context.Context, id uint64, state BulkState, reason string) (BulkRecord, error)

	// RemoveBulk deletes a bulk that has ended, with its refusals. Errors: NotFound,
	// InvalidArgument (it has not ended).
	RemoveBulk(ctx context.Context, id uint64) error

	// GetBulk reads a bulk. Errors: NotFound.
	GetBulk(ctx context.Context, id uint64) (BulkRecord, error)

	// ListBulks reads a page of the bulks, the newest first.
	ListBulks(ctx context.Context, page PageRequest) (Page[BulkRecord], error)

	// ListBulkRefusals reads a page of the processes that a bulk left as they were, by id. Errors:
	// NotFound.
	ListBulkRefusals(ctx context.Context, id uint64, page PageRequest) (Page[BulkRefusal], error)
}

// MaxBulks is how many bulks are kept. A further one takes the place of the oldest that has ended.
const MaxBulks = 1000

// BulkAction is the change that a bulk makes to each process.
type BulkAction uint8

// The actions.
const (
	// BulkContinue and BulkRestart are ContinueProcess, for processes that ended without success.
	BulkContinue BulkAction = 1
	BulkRestart  BulkAction = 2
	// BulkCancel appends a request to cancel, to processes that have not ended.
	BulkCancel BulkAction = 3
	// BulkRelease ends the wait of processes that are delayed or parked.
	BulkRelease BulkAction = 4
)

// Continues tells whether the action begins next lives.
func (a BulkAction) Continues() bool { return a == BulkContinue || a == BulkRestart }

// BulkState tells whether the cluster works on a bulk.
type BulkState uint8

// The states of a bulk.
const (
	BulkRunning BulkState = 1
	BulkPaused  BulkState = 2
	BulkStopped BulkState = 3
	BulkDone    BulkState = 4
)

// Ended tells whether the bulk will change nothing more.
func (s BulkState) Ended() bool { return s == BulkStopped || s == BulkDone }

// BulkSpec says what a bulk does, and to which processes.
type BulkSpec struct {
	Action BulkAction `codec:"1,omitempty"`
	// Filter must not be empty. Without a status it selects failed processes to continue or restart.
	Filter ProcessListFilter `codec:"2"`
	// From, IncludeOnce and Reason are as in a Continuation.
	From        string `codec:"3,omitempty"`
	IncludeOnce bool   `codec:"4,omitempty"`
	Reason      string `codec:"5,omitempty"`
	// OverMs spreads the changes evenly over this time, at most MaxDelayMs.
	OverMs uint64 `codec:"6,omitempty"`
}

// BulkRecord is the present state of a bulk.
type BulkRecord struct {
	ID     uint64     `json:"id"`
	Action BulkAction `json:"action"`
	// Description has the filter and the options as a text for people.
	Description string `json:"description"`
	By          Author `json:"by"`
	Reason      string `json:"reason,omitempty"`
	BeganAtMs   uint64 `json:"began_at_ms"`

	State BulkState `json:"state"`
	// Halted tells who paused or stopped it. The name is empty if the cluster did so itself.
	Halted    *Pause `json:"halted,omitempty"`
	EndedAtMs uint64 `json:"ended_at_ms,omitempty"`
	// Selecting tells that Selected still grows. No process is changed until that is over.
	Selecting bool   `json:"selecting,omitempty"`
	Selected  uint64 `json:"selected"`
	// Done counts the selected processes that were changed, and Refused the others by reason.
	// Children counts further processes that went on with their parents.
	Done     uint64      `json:"done"`
	Refused  []BulkCount `json:"refused,omitempty"`
	Children uint64      `json:"children,omitempty"`
}

// BulkCount counts the processes that have a reason or a cause in common.
type BulkCount struct {
	Name  string `codec:"1,omitempty" json:"name"`
	Count uint64 `codec:"2,omitempty" json:"count"`
}

// BulkPreview tells what a bulk would do.
type BulkPreview struct {
	Selected uint64      `json:"selected"`
	Refused  []BulkCount `json:"refused,omitempty"`
	// Busy counts the selected processes that would have to wait for the end of a lease.
	Busy     uint64 `json:"busy,omitempty"`
	Children uint64 `json:"children,omitempty"`
	// Causes counts the selected processes by "KIND: CODE", the MaxPreviewed most frequent ones.
	Causes []BulkCount `json:"causes,omitempty"`
}

// BulkRefusal tells why a bulk left a selected process as it was.
type BulkRefusal struct {
	ProcessID string `json:"process_id"`
	// Reason is a word, such as "pruned": spec A33 has them all.
	Reason string `json:"reason"`
	// OtherID is the child, parent or retry that the reason is about, if there is one.
	OtherID string `json:"other_id,omitempty"`
}
