package registry

import "context"

// Finisher ends many attempts in one write. It is safe for concurrent use. Spec 5.48.
type Finisher interface {
	// FinishProcesses does CompleteProcess under its fence for each end, and releases the lease if
	// that succeeds. Unlike in a batch, an end that is refused leaves the others done: the answer
	// has the refused ones. Errors, after which none is done: InvalidArgument, TooLarge, Unsupported.
	FinishProcesses(ctx context.Context, ends []ProcessEnd) ([]RefusedEnd, error)
}

// MaxEnds is how many ends FinishProcesses takes.
const MaxEnds = 256

// ProcessEnd is the output of a process, with the fence of the attempt that came to it.
type ProcessEnd struct {
	ProcessID string             `json:"process_id"`
	Output    ProcessAwaitOutput `json:"output"`
	Fence     Fence              `json:"fence"`
}

// RefusedEnd is an end that changed nothing. Index is its place in the request, from 0.
type RefusedEnd struct {
	Index   uint64 `codec:"1,omitempty"`
	Refusal *Error `codec:"2,omitempty"`
}
