package registry

// Limits on process trees; see spec A34.
const (
	// MaxTreeDepth is how many levels of attached children a root may have below it.
	MaxTreeDepth = 32
	// MaxChildren is how many children one job may spawn, and one [Parking] may name.
	MaxChildren = 20_000
	// MaxChildWaits is how many entries [Parking.Children] may have.
	MaxChildWaits = 256
)

// ParentLink makes a process a child of the process that its [Provenance.CausedBy] names. Unless it
// is detached, the child belongs to its parent's tree: it is canceled when the parent is canceled
// or finishes, and it is deleted only together with the root. See spec A34.
type ParentLink struct {
	// Name is what the parent calls the child, at most [MaxReplayKeyBytes].
	Name string `codec:"1,omitempty" form:"name,omitempty"`
	// Detached makes the child the root of a tree of its own.
	Detached bool `codec:"2,omitempty" form:"detached,omitempty"`
	// Cleanup marks a child that compensates for other work, so a cancel request for the parent does
	// not reach it. It is canceled when the parent finishes, unless it is Compensating.
	Cleanup bool `codec:"3,omitempty" form:"cleanup,omitempty"`
	// Life is the parent's first generation, and Depth the number of ancestors in the child's tree.
	// The registry sets both.
	Life  uint64 `codec:"4,omitempty" form:"life,omitempty"`
	Depth uint64 `codec:"5,omitempty" form:"depth,omitempty"`
	// KeyID is the parent's idempotency key for the spawn. If it is set, the keys of the child's
	// steps derive from it and KeyEpoch, and not from the child's ID. A registration gives the path
	// of the spawn, which the registry replaces with that key, so that no caller can choose the
	// keys of another job. See spec 9.13.
	KeyID string `codec:"6,omitempty,format=4" form:"key_id,omitempty"`
	// KeyEpoch is the child's latest generation that was started with From or Restart, or 0. The registry
	// sets it if there is a KeyID.
	KeyEpoch uint64 `codec:"7,omitempty,format=4" form:"key_epoch,omitempty"`
	// Compensating implies Cleanup. The child also outlives a parent that is canceled without
	// force, and its root is not pruned until it has finished.
	Compensating bool `codec:"8,omitempty,format=4" form:"compensating,omitempty"`
}

// ChildWait is a condition on processes that the waiting process has caused. By default it is met
// when all of them have finished.
type ChildWait struct {
	// ProcessIDs must be in ascending order, without duplicates. In a record it starts at the first
	// one that is unfinished.
	ProcessIDs []string `codec:"1,omitempty" form:"process_ids"`
	// Any meets the condition as soon as one has finished, and FailFast as soon as one has finished
	// without success.
	Any      bool `codec:"2,omitempty" form:"any,omitempty"`
	FailFast bool `codec:"3,omitempty" form:"fail_fast,omitempty"`
}

// Cancellation records that a process was asked to stop.
type Cancellation struct {
	// AtMs and Reason are those of the first request. Reason is truncated to
	// [MaxPastLeaseMessageBytes].
	AtMs   uint64 `codec:"1,omitempty" form:"at_ms"`
	Reason string `codec:"2,omitempty" form:"reason,omitempty"`
	// ByParent means that the registry made the first request, because the parent was canceled or
	// had finished.
	ByParent bool `codec:"3,omitempty" form:"by_parent,omitempty"`
	// Forced means that a [ForcedCancelRequest], for the process or an ancestor, finished it.
	Forced bool `codec:"4,omitempty" form:"forced,omitempty"`
}

// TreeCounts counts the attached descendants of a process by state.
type TreeCounts struct {
	Running   uint64 `form:"running,omitempty"`
	Completed uint64 `form:"completed,omitempty"`
	Failed    uint64 `form:"failed,omitempty"`
	Cancelled uint64 `form:"cancelled,omitempty"`
	Abandoned uint64 `form:"abandoned,omitempty"`
}

// ForcedCancelRequest is like [CancelRequest], but the event finishes the process and its attached
// descendants at once, even if workers are running them, and skips their cleanup. See spec A34.
func ForcedCancelRequest(processID string, reason *string) ProcessEventAppendRequest {
	request := CancelRequest(processID, reason)
	request.Replay.Key += ":forced"
	return request
}
