package registry

import "context"

// Permits admits the steps of jobs under [Limits] and budgets. A permit is the right to run a step's
// function once. It belongs to the job's lease, and the journal entry of the run settles it.
// Implementations are safe for concurrent use. See spec 13.
type Permits interface {
	// AcquirePermits asks for up to [MaxPermits] permits, and returns their statuses in the same order.
	// It is idempotent, and writes nothing for a request that is still waiting.
	//
	// Errors: InvalidArgument, TooLarge, NotFound, Fenced, LeaseExpired, Terminal.
	AcquirePermits(ctx context.Context, processID string, fence Fence, requests []PermitRequest) ([]PermitStatus, error)

	// AwaitPermits returns the paths of the current lease's requests that have stopped waiting, and have to
	// be repeated. It waits up to waitMs, at most [MaxPermitWaitMs], for there to be one.
	//
	// Errors: InvalidArgument, TooLarge.
	AwaitPermits(ctx context.Context, processID string, waitMs uint64) (paths []string, err error)

	// RaiseBudget adds each amount to the nearest budget of a job that has its unit. The job may have
	// finished. A repeat with the same request ID changes nothing.
	//
	// Errors: InvalidArgument (no budget of the job has the unit), TooLarge, NotFound, PermissionDenied
	// (the caller may not use the kind of the tree's root).
	RaiseBudget(ctx context.Context, processID string, add []Amount, requestID string) error
}

// Bounds on permits.
const (
	// MaxPermits is how many steps of one job can have a permit or wait for one.
	MaxPermits      = 10_000
	MaxPermitWaitMs = 1000
	// MaxStepPauseMs is the longest time for which a step can pause a limit key.
	MaxStepPauseMs = 60 * 60 * 1000
)

// PermitRequest asks for the permit of one run of a step.
type PermitRequest struct {
	Path string `codec:"1,omitempty,format=4" form:"path"`
	// Run starts at 1, and grows with each new request under a lease.
	Run       uint64   `codec:"2,omitempty,format=4" form:"run"`
	LimitKeys []string `codec:"3,omitempty,format=4" form:"limit_keys,omitempty"`
	Estimate  []Amount `codec:"4,omitempty,format=4" form:"estimate,omitempty"`
	// Once denies the path any further permit.
	Once bool `codec:"5,omitempty,format=4" form:"once,omitempty"`
	// Cleanup lets the step of a canceled job overdraw its budgets.
	Cleanup bool `codec:"6,omitempty,format=4" form:"cleanup,omitempty"`
}

// PermitStatus is the response to a [PermitRequest]. The step waits unless it is Granted or Stale, or has a Code.
type PermitStatus struct {
	Granted bool `form:"granted,omitempty"`
	// Stale means that the request may be a delayed repeat. The step asks again with a new Run.
	Stale bool `form:"stale,omitempty"`
	// Code and Message are the final failure of a step that is denied.
	Code    string `form:"code,omitempty"`
	Message string `form:"message,omitempty"`
	// InPlaceMs is how long a waiting step should keep its job from being suspended, and then ask again.
	InPlaceMs uint64 `form:"in_place_ms,omitempty"`
}
