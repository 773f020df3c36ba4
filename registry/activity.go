package registry

import "context"

// Activities tells how much work came and went in the last hours. It is safe for concurrent use.
// Spec 5.50.
type Activities interface {
	// Activity reads the figures of the last spanMs, at most MaxActivityMs, which 0 stands for too.
	// They come from the memory of the node that answers. Errors: InvalidArgument, Unsupported.
	Activity(ctx context.Context, spanMs uint64) (Activity, error)
}

// The limits of the figures that a node keeps.
const (
	MaxActivityMs = 6 * 60 * 60 * 1000
	// MaxActivityKinds are counted each for itself, and further ones together.
	MaxActivityKinds  = 64
	MaxActivityPoints = 60
)

// Activity has the same times for all kinds.
type Activity struct {
	// StepMs is the length of a point, in whole minutes. The last point is not over yet.
	StepMs uint64 `json:"step_ms"`
	// KnownSinceMs is the time of the first entry that the node has applied since its start.
	KnownSinceMs uint64 `json:"known_since_ms"`
	// Kinds are in ascending order. Those without work in the span are left out.
	Kinds []KindActivity `json:"kinds"`
}

// KindActivity has the points of a kind, the oldest first.
type KindActivity struct {
	Kind string `json:"kind"`
	// Others is set, and Kind is empty, for the sum of the kinds beyond MaxActivityKinds.
	Others bool            `json:"others,omitempty"`
	Points []ActivityPoint `json:"points"`
}

// ActivityPoint counts the processes of one step that begins at AtMs.
type ActivityPoint struct {
	AtMs      uint64 `json:"at_ms"`
	Submitted uint64 `json:"submitted"`
	// Ended counts all ends, and Failed those as failed or abandoned.
	Ended  uint64 `json:"ended"`
	Failed uint64 `json:"failed"`
	// Waiting had neither ended nor a worker at the end of the step.
	Waiting uint64 `json:"waiting"`
	// The times are of the processes that ended in the step and had been started: from the registration
	// to the first start, and from there to the end.
	MeanWaitMs    uint64 `json:"mean_wait_ms"`
	LongestWaitMs uint64 `json:"longest_wait_ms"`
	MeanRunMs     uint64 `json:"mean_run_ms"`
	LongestRunMs  uint64 `json:"longest_run_ms"`
}
