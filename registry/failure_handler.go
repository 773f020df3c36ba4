package registry

import "context"

// FailureHandlers manages the handlers that [ProcessRegistration.OnFailure] names. Implementations are
// safe for concurrent use.
type FailureHandlers interface {
	// CancelFailureHandler cancels the handler of a failed job if it is due, and otherwise does nothing.
	// Once the failure job exists, cancel that like any other job.
	//
	// Errors: InvalidArgument, NotFound.
	CancelFailureHandler(ctx context.Context, processID string) error
}

// FailureHandler is the state of a failed job's handler. Exactly one field is set.
type FailureHandler struct {
	// Due means that the leader has yet to create the failure job.
	Due bool `codec:"1,omitempty,format=5" form:"due,omitempty"`
	// ProcessID is the ID of the failure job.
	ProcessID string `codec:"2,omitempty,format=5" form:"process_id,omitempty"`
	// Canceled means that an operator canceled the handler while it was due.
	Canceled bool `codec:"3,omitempty,format=5" form:"canceled,omitempty"`
}

// FailureLink identifies the job whose failure a failure job handles. Only the cluster can set it.
type FailureLink struct {
	ProcessID string `codec:"1,omitempty,format=5" form:"process_id"`
	// Life is the generation that failed.
	Life uint64 `codec:"2,omitempty,format=5" form:"life"`
}
