package registry

import "context"

// Activities reports job throughput and latency over the last few hours. Implementations are safe
// for concurrent use. See spec 5.50.
type Activities interface {
	// Activity returns time series for the last spanMs milliseconds. The span is at most
	// [MaxActivityMs], and 0 means that maximum. The statistics come from the memory of the node
	// that serves the call.
	//
	// Errors: InvalidArgument.
	Activity(ctx context.Context, spanMs uint64) (Activity, error)
}

// Limits on the statistics that a node retains.
const (
	MaxActivityMs = 6 * 60 * 60 * 1000
	// MaxActivityKinds is how many kinds are tracked individually. The rest are aggregated.
	MaxActivityKinds  = 64
	MaxActivityPoints = 60
)

// Activity holds one time series per kind. All series have the same timestamps.
type Activity struct {
	// StepMs is the interval that each point covers, a whole number of minutes. The last interval
	// is still in progress.
	StepMs uint64 `json:"step_ms"`
	// KnownSinceMs is the timestamp of the first log entry that the node applied after it started.
	KnownSinceMs uint64 `json:"known_since_ms"`
	// Kinds is sorted by kind. Kinds with no activity in the span are omitted.
	Kinds []KindActivity `json:"kinds"`
}

// KindActivity is the time series of one kind, oldest point first.
type KindActivity struct {
	Kind string `json:"kind"`
	// Others marks the aggregate of all kinds beyond [MaxActivityKinds]. Kind is then empty.
	Others bool            `json:"others,omitempty"`
	Points []ActivityPoint `json:"points"`
}

// ActivityPoint holds the statistics for the interval that starts at AtMs.
type ActivityPoint struct {
	AtMs      uint64 `json:"at_ms"`
	Submitted uint64 `json:"submitted"`
	// Ended counts all processes that finished, and Failed those that failed or were abandoned.
	Ended  uint64 `json:"ended"`
	Failed uint64 `json:"failed"`
	// Waiting counts the unfinished processes that had no worker at the end of the interval.
	Waiting uint64 `json:"waiting"`
	// The durations cover the processes that had been started and finished in the interval. Wait
	// time runs from registration to the first start, and run time from there to the finish.
	MeanWaitMs    uint64 `json:"mean_wait_ms"`
	LongestWaitMs uint64 `json:"longest_wait_ms"`
	MeanRunMs     uint64 `json:"mean_run_ms"`
	LongestRunMs  uint64 `json:"longest_run_ms"`
}
