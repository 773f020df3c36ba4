package registry

import "context"

// Lives lets a process that did not succeed go on under its id, with the results that it had. It is
// safe for concurrent use. Spec A32.
//
// All methods can return Unsupported: the cluster runs an older version, or is in an older format.
type Lives interface {
	// ContinueProcess begins the next life of a process, and before it that of each child whose
	// failure stopped the process. Errors: NotFound, Busy (the process or such a child has a live
	// lease), InvalidArgument (it cannot go on; the message says why), QuotaExceeded.
	ContinueProcess(ctx context.Context, processID string, how Continuation) (ProcessRecord, error)

	// PreviewContinue tells what ContinueProcess would do, or returns its refusal.
	PreviewContinue(ctx context.Context, processID string, how Continuation) (ContinuePreview, error)

	// EarlierEvents reads a page of the log of the life before the present one. It is empty for a
	// process that never went on. Errors: NotFound, LifeEnded.
	EarlierEvents(ctx context.Context, processID string, page PageRequest) (Page[ProcessEvent], error)
}

// Continuation says how a process goes on. The zero value keeps all results, signals and answers.
type Continuation struct {
	// Restart keeps none of them.
	Restart bool `json:"restart,omitempty"`
	// From names a step, question or signal. Its first event and all later ones are forgotten.
	From string `json:"from,omitempty"`
	// IncludeOnce lets owner_bound processes go on too, which were to start once at most.
	IncludeOnce bool `json:"include_once,omitempty"`
	// Reason is for people, and has at most MaxReasonBytes.
	Reason string `json:"reason,omitempty"`
}

// The bounds of lives.
const (
	// MaxPastLives is how many earlier lives a record tells of.
	MaxPastLives   = 8
	MaxReasonBytes = 1024
	// MaxPreviewed is how many names each list of a preview has.
	MaxPreviewed = 100
)

// ContinuePreview tells what the next life of a process would begin with.
type ContinuePreview struct {
	// Kept and Forgotten name steps, questions and signals, each name once.
	Kept      []string `json:"kept,omitempty"`
	Forgotten []string `json:"forgotten,omitempty"`
	// Children counts the other processes that would go on, and ChildIDs names the first ones.
	Children uint64   `json:"children"`
	ChildIDs []string `json:"child_ids,omitempty"`
	// Handled are the children whose failures stay, because the process took a step behind them.
	Handled []string `json:"handled,omitempty"`
	// HandledBy is an ancestor that has read the failure of the process, and does without it.
	HandledBy string `json:"handled_by,omitempty"`
}

// PastLife tells how an earlier life ended, and who let the process go on.
type PastLife struct {
	Life  uint64       `codec:"1,omitempty" form:"life"`
	State ProcessState `codec:"2,omitempty" form:"state"`
	// Code and Message are from its output. The message is cut to MaxPastLeaseMessageBytes.
	Code      string `codec:"3,omitempty" form:"code,omitempty"`
	Message   string `codec:"4,omitempty" form:"message,omitempty"`
	EndedAtMs uint64 `codec:"5,omitempty" form:"ended_at_ms"`

	ContinuedAtMs uint64 `codec:"6,omitempty" form:"continued_at_ms"`
	By            Author `codec:"7" form:"by"`
	Reason        string `codec:"8,omitempty" form:"reason,omitempty"`
	// Bulk is the id of the bulk that did it, or 0.
	Bulk uint64 `codec:"9,omitempty" form:"bulk,omitempty"`
	// KeptEvents is how many events the next life began with.
	KeptEvents uint64 `codec:"10,omitempty" form:"kept_events,omitempty"`
	// Epoch is the epoch of the next life, from which the idempotency keys of its steps are
	// derived: the job's first life, or the latest one that began with From or Restart. It is 0 if
	// the job was continued before the cluster had format 3.
	Epoch uint64 `codec:"11,omitempty,format=3" form:"epoch,omitempty"`
}
