package registry

import "context"

// Lives continues or restarts a process that finished unsuccessfully. The process keeps its ID and
// starts a new generation (a "life" in identifiers), by default with the results of its completed
// steps. Implementations are safe for concurrent use. See spec A32.
type Lives interface {
	// ContinueProcess starts the next generation of a process, after doing the same for each child
	// whose failure caused it to fail.
	//
	// Errors: NotFound, Busy (the process or such a child has a live lease), AlreadyExists (another
	// process holds the unique key of either), InvalidArgument (it
	// cannot be continued; the message says why), QuotaExceeded.
	ContinueProcess(ctx context.Context, processID string, how Continuation) (ProcessRecord, error)

	// PreviewContinue is a dry run of ContinueProcess and returns the same rejections.
	PreviewContinue(ctx context.Context, processID string, how Continuation) (ContinuePreview, error)

	// EarlierEvents returns a page of the previous generation's event log. It is empty for a
	// process that was never continued or restarted.
	//
	// Errors: NotFound, LifeEnded.
	EarlierEvents(ctx context.Context, processID string, page PageRequest) (Page[ProcessEvent], error)
}

// Continuation holds the options of [Lives.ContinueProcess]. The zero value keeps all step results,
// signals and answers.
type Continuation struct {
	// Restart discards all of them.
	Restart bool `json:"restart,omitempty"`
	// From names a step, question or signal. Its first event and all later events are discarded.
	From string `json:"from,omitempty"`
	// IncludeOnce also continues [OwnerBound] processes, and reruns at-most-once steps, overriding
	// their guarantee.
	IncludeOnce bool `json:"include_once,omitempty"`
	// Reason is a human-readable note of at most [MaxReasonBytes].
	Reason string `json:"reason,omitempty"`
	// Rerun names calls of a workflow to run again. It excludes Restart, and any From but "work.end".
	Rerun *Rerun `json:"rerun,omitempty"`
	// Force accepts a repair that could resume work which may have been undone, or repeat a finished
	// effect. Without it, such a repair fails with InvalidArgument and the field "force".
	Force bool `json:"force,omitempty"`
}

// Rerun withdraws the named failures of a workflow. It also withdraws those that ended the workflow,
// if a plain continue would, and the names are not only those of undos. All other outcomes and all
// idempotency keys are kept. See spec 17.5.
type Rerun struct {
	// Names has 1 to [MaxRerunNames] paths of failed calls, in which * matches any text. An exact name
	// may also be that of a step which finished after the first withdrawn failure, or of a timer.
	Names []string `codec:"1,omitempty" json:"names"`
}

// Limits on generations and previews.
const (
	// MaxPastLives is how many earlier generations a record lists.
	MaxPastLives   = 8
	MaxReasonBytes = 1024
	MaxRerunNames  = 100
	// MaxPreviewed is the maximum length of each list in a preview.
	MaxPreviewed = 100
)

// ContinuePreview describes what the next generation of a process would start with.
type ContinuePreview struct {
	// Kept and Forgotten name the retained and the discarded steps, questions and signals, without
	// duplicates.
	Kept      []string `json:"kept,omitempty"`
	Forgotten []string `json:"forgotten,omitempty"`
	// Children counts the other processes that would be continued, and ChildIDs lists the first of
	// them.
	Children uint64   `json:"children"`
	ChildIDs []string `json:"child_ids,omitempty"`
	// Handled lists the children that stay failed because the process has handled their failure,
	// for example with a later step or another child.
	Handled []string `json:"handled,omitempty"`
	// HandledBy is an ancestor that has proceeded without this process, and may have done its work
	// in another way.
	HandledBy string `json:"handled_by,omitempty"`
	// NotBeforeMs is when the process would become ready, on the cluster clock, if it finished
	// before its delay had elapsed. 0 means immediately.
	NotBeforeMs uint64 `json:"not_before_ms,omitempty"`
	// Plan says what the continue would keep, discard and run again.
	Plan *ContinuePlan `json:"plan,omitempty"`
}

// ContinuePlan counts the recorded calls of a job by what a continue does with them. A call is a step,
// child, question, signal wait or named timer. The counts are exact, while each list has the first
// [MaxPreviewed] items.
type ContinuePlan struct {
	// Discarded counts the calls that start over. DiscardedFinished of them had succeeded, and
	// DiscardedFailures had failed, expired or been given up. The rest were open.
	Discarded         uint64   `json:"discarded"`
	DiscardedFinished uint64   `json:"discarded_finished"`
	DiscardedFailures uint64   `json:"discarded_failures"`
	DiscardedNames    []string `json:"discarded_names,omitempty"`
	// Kept counts the other calls, except for the failures that stay.
	Kept             uint64   `json:"kept"`
	KeptFailures     uint64   `json:"kept_failures"`
	KeptFailureNames []string `json:"kept_failure_names,omitempty"`
	// NewKeys means that the steps which run again get new idempotency keys.
	NewKeys bool `json:"new_keys"`
	// Reopened counts the questions among the discarded calls.
	Reopened  uint64             `json:"reopened"`
	Questions []ReopenedQuestion `json:"questions,omitempty"`
	// Warnings are sentences for the operator.
	Warnings []string `json:"warnings,omitempty"`
}

// ReopenedQuestion is a question that needs an answer again after a continue.
type ReopenedQuestion struct {
	Name string `json:"name"`
	// Approvers, unless empty, has the only callers that could answer it.
	Approvers []string `json:"approvers,omitempty"`
}

// PastLife records how an earlier generation finished, and who continued or restarted it.
type PastLife struct {
	Life  uint64       `codec:"1,omitempty" form:"life"`
	State ProcessState `codec:"2,omitempty" form:"state"`
	// Code and Message come from its output. Message is truncated to [MaxPastLeaseMessageBytes].
	Code      string `codec:"3,omitempty" form:"code,omitempty"`
	Message   string `codec:"4,omitempty" form:"message,omitempty"`
	EndedAtMs uint64 `codec:"5,omitempty" form:"ended_at_ms"`

	ContinuedAtMs uint64 `codec:"6,omitempty" form:"continued_at_ms"`
	By            Author `codec:"7" form:"by"`
	Reason        string `codec:"8,omitempty" form:"reason,omitempty"`
	// Bulk is the ID of the bulk operation that continued it, or 0.
	Bulk uint64 `codec:"9,omitempty" form:"bulk,omitempty"`
	// KeptEvents is how many events were carried over into the next generation.
	KeptEvents uint64 `codec:"10,omitempty" form:"kept_events,omitempty"`
	// Epoch is the next generation's epoch, from which the idempotency keys of its steps are
	// derived: the job's first generation, or the latest one started with From or Restart. It is 0
	// if the job was continued before the cluster used storage format 3.
	Epoch uint64 `codec:"11,omitempty,format=3" form:"epoch,omitempty"`
	// IntactTrace is the sequence, in the next generation, of the last kept event up to which the
	// job's trace, or a workflow's order of turns, has lost nothing. It is 0 if the job was
	// continued before storage format 4. See spec 9.11.
	IntactTrace uint64 `codec:"12,omitempty,format=4" form:"intact_trace,omitempty"`
	// AsNew means that its handler called [Conversations.ContinueAsNew]. It never finished, so State is
	// running, and Epoch is one more than its own.
	AsNew bool `codec:"13,omitempty,format=4" form:"as_new,omitempty"`
	// WorkflowStartedMs is the start time that a workflow keeps although a continue has discarded
	// all of its turns. A later continue may pass it on.
	WorkflowStartedMs uint64 `codec:"14,omitempty,format=6" form:"workflow_started_ms,omitempty"`
	// UndoOnly means that the next generation only finishes an undo, so its workflow may start no call
	// outside a cleanup.
	UndoOnly bool `codec:"15,omitempty,format=8" form:"undo_only,omitempty"`
}
