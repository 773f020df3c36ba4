package history

import "github.com/holdfast-registry/holdfast/registry"

// Customers is the prefix of the keys that take turns. It has a limit before any job has such a key.
const Customers = "customer/"

// RateWindowMs is the window of every rate limit. It spans several snapshots.
const RateWindowMs = 2000

// LimitWrite is a write to the limits, or to the jobs under them. Refused writes are not noted.
// Exactly one of Change, Add, Claim and Release is set.
type LimitWrite struct {
	InvokeNs int64 `json:"invoke_ns"`
	ReturnNs int64 `json:"return_ns"`
	// Revision and LeaseTimeMs are from the answer. Unknown is the error of a write that got none.
	Revision    uint64 `json:"revision"`
	LeaseTimeMs uint64 `json:"lease_time_ms"`
	Unknown     string `json:"unknown,omitempty"`

	Change  *LimitChange `json:"change,omitempty"`
	Add     []KeyedJob   `json:"add,omitempty"`
	Claim   *Claim       `json:"claim,omitempty"`
	Release *Release     `json:"release,omitempty"`
}

// LimitChange pauses or resumes a target if Paused is set. Otherwise it replaces the target's
// limit, or removes it if Running is nil.
type LimitChange struct {
	Target  registry.LimitTarget `json:"target"`
	Running *uint64              `json:"running,omitempty"`
	// Starts is the rate limit per [RateWindowMs], or 0 for none.
	Starts uint64 `json:"starts,omitempty"`
	Paused *bool  `json:"paused,omitempty"`
}

// KeyedJob is a new job with all its keys, the key of its kind too. A customer is the first key.
type KeyedJob struct {
	ID   string   `json:"id"`
	Keys []string `json:"keys"`
}

// Claim is a claim-next with its answer.
type Claim struct {
	Wanted int     `json:"wanted"`
	TTLMs  uint64  `json:"ttl_ms"`
	Grants []Grant `json:"grants,omitempty"`
}

// Grant names a lease by its job and its fencing token.
type Grant struct {
	Job   string `json:"job"`
	Token uint64 `json:"token"`
}

// Release gives a lease back. Done tells that the same write completes the job.
type Release struct {
	Grant
	Done bool `json:"done,omitempty"`
}

// LimitWrite notes a write that has returned.
func (r *Recorder) LimitWrite(w LimitWrite) { r.work(line{Type: typeLimit, Limit: &w}) }
