package registry

import "context"

// Finisher completes many processes in one write. Implementations are safe for concurrent use. See
// spec 5.48.
type Finisher interface {
	// FinishProcesses applies [Processes.CompleteProcess] to each item under its fence, and
	// releases the lease if that succeeds. Unlike a batch it is not all-or-nothing: it returns the
	// rejected items and applies the rest. If it returns one of the following errors, nothing was
	// applied.
	//
	// Errors: InvalidArgument, TooLarge.
	FinishProcesses(ctx context.Context, ends []ProcessEnd) ([]RefusedEnd, error)
}

// MaxEnds is the maximum number of items in one [Finisher.FinishProcesses] call.
const MaxEnds = 256

// ProcessEnd is the output of a process, with the fence of the attempt that produced it.
type ProcessEnd struct {
	ProcessID string             `json:"process_id"`
	Output    ProcessAwaitOutput `json:"output"`
	Fence     Fence              `json:"fence"`
	// LargeResult is the value of the output, if that has only its placeholder.
	LargeResult *LargeValue `json:"large_result,omitempty"`
}

// RefusedEnd is a rejected [ProcessEnd], which changed nothing. Index is its zero-based position in
// the request.
type RefusedEnd struct {
	Index   uint64 `codec:"1,omitempty"`
	Refusal *Error `codec:"2,omitempty"`
}
