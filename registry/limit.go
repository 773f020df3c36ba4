package registry

import "context"

// Limits bound how much work ClaimNext hands out under a key, over all workers. A slot is a
// live lease, so no slot outlasts a dead worker. It is safe for concurrent use. Spec A31.
//
// All methods can return Unsupported: the cluster runs an older version, or is in an older
// format.
type Limits interface {
	// SetLimit replaces the limit of a key or a prefix. Running work goes on, and a pause stays.
	// Repeatable. Errors: InvalidArgument, TooLarge.
	SetLimit(ctx context.Context, target LimitTarget, limit Limit) error

	// RemoveLimit removes the limit, if there is one. A pause stays. Repeatable. Errors:
	// InvalidArgument.
	RemoveLimit(ctx context.Context, target LimitTarget) error

	// PauseLimit hands out nothing under a key or a prefix until ResumeLimit. Running work goes
	// on. The target needs no limit. Repeatable. Errors: InvalidArgument, TooLarge.
	PauseLimit(ctx context.Context, target LimitTarget, reason string) error

	// ResumeLimit ends the pause, if there is one. Repeatable. Errors: InvalidArgument.
	ResumeLimit(ctx context.Context, target LimitTarget) error

	// ListLimits reads a page of the limits and pauses that were set: exact keys in ascending
	// order, and then prefixes.
	ListLimits(ctx context.Context, page PageRequest) (Page[LimitRecord], error)

	// ListLimitKeys reads a page of the keys that begin with a prefix and are in use, by a live
	// lease or a process that has not ended. Each has the limit and the pause that count for it.
	ListLimitKeys(ctx context.Context, prefix string, page PageRequest) (Page[LimitRecord], error)
}

// The bounds of limits.
const (
	// MaxLimitKeys is how many keys a process names, each of at most MaxLimitKeyBytes.
	MaxLimitKeys     = 4
	MaxLimitKeyBytes = 128
	// MaxLimits is how many keys and prefixes have a limit or a pause.
	MaxLimits = 10_000
	// MaxRateMs is the longest window of a rate.
	MaxRateMs = 31 * 24 * 60 * 60 * 1000
)

// KindKeyPrefix and the kind make the key that each process has without naming it.
const KindKeyPrefix = "kind/"

// LimitTarget names the keys that a limit or a pause is for.
type LimitTarget struct {
	Key string `codec:"1,omitempty" json:"key"`
	// Each makes Key a prefix. Each key that begins with it has the limit for itself, and these
	// keys take turns. The limit of an exact key wins, and else that of the longest prefix.
	Each bool `codec:"2,omitempty" json:"each,omitempty"`
}

// Limit bounds the work under one key. The zero value bounds nothing.
type Limit struct {
	// Running is the number of live leases at which ClaimNext stops; nil is no bound.
	Running *uint64 `codec:"1,omitempty" json:"running,omitempty"`
	// Starts is how many grants ClaimNext makes within any PerMs of lease time. Both are 0 without
	// a rate.
	Starts uint64 `codec:"2,omitempty" json:"starts,omitempty"`
	PerMs  uint64 `codec:"3,omitempty" json:"per_ms,omitempty"`
}

// LimitRecord is the present state of a key or a prefix.
type LimitRecord struct {
	Key  string `json:"key"`
	Each bool   `json:"each,omitempty"`
	// Limit is nil if there is none. SetBy and SetAtMs tell who set it, and when.
	Limit   *Limit `json:"limit,omitempty"`
	SetBy   Author `json:"set_by,omitzero"`
	SetAtMs uint64 `json:"set_at_ms,omitempty"`
	Paused  *Pause `json:"paused,omitempty"`
	// Running counts the live leases, and Starts the starts in the present window. A prefix has no
	// counts: ListLimitKeys has them for its keys.
	Running uint64 `json:"running"`
	Starts  uint64 `json:"starts"`
	// HeldBack counts the processes that are due, while this key is full or paused.
	// OldestHeldBackMs is when the oldest of them was registered.
	HeldBack         uint64 `json:"held_back"`
	OldestHeldBackMs uint64 `json:"oldest_held_back_ms,omitempty"`
}

// LimitKeys are the keys of a process in an update, where an empty list differs from none.
type LimitKeys struct {
	Keys []string `codec:"1,omitempty" json:"keys"`
}
