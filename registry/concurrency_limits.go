package registry

import "context"

// Limits manages cluster-wide concurrency limits, rate limits and pauses, which throttle how much
// work [Queue.ClaimNext] dispatches under a key. A concurrency slot is a live lease, so a dead
// worker's slots are freed with its leases. Implementations are safe for concurrent use. See spec
// A31.
type Limits interface {
	// SetLimit sets or replaces the limit of a key or prefix. It affects neither running work nor a
	// pause, and keeps the caps that are nil in limit. It is idempotent.
	//
	// Errors: InvalidArgument, TooLarge.
	SetLimit(ctx context.Context, target LimitTarget, limit Limit) error

	// RemoveLimit removes the limit with its caps, and leaves a pause in place. It is idempotent.
	//
	// Errors: InvalidArgument.
	RemoveLimit(ctx context.Context, target LimitTarget) error

	// PauseLimit stops dispatching under a key or prefix until ResumeLimit is called. Running work
	// is not affected, and the target does not need to have a limit. It is idempotent.
	//
	// Errors: InvalidArgument, TooLarge.
	PauseLimit(ctx context.Context, target LimitTarget, reason string) error

	// ResumeLimit lifts the pause, if any. It is idempotent.
	//
	// Errors: InvalidArgument.
	ResumeLimit(ctx context.Context, target LimitTarget) error

	// ListLimits returns a page of the configured limits and pauses: exact keys in ascending order,
	// then prefixes.
	ListLimits(ctx context.Context, page PageRequest) (Page[LimitRecord], error)

	// ListLimitKeys returns a page of the keys with the given prefix that are in use by a live
	// lease or an unfinished process, each with its effective limit and pause.
	ListLimitKeys(ctx context.Context, prefix string, page PageRequest) (Page[LimitRecord], error)
}

// LimitPreviews shows the effect of a limit before it is set. Implementations are safe for concurrent use.
type LimitPreviews interface {
	// PreviewLimit counts the waiting steps that [Limits.SetLimit] would fail, because their estimates
	// exceed a unit rate of the limit.
	//
	// Errors: InvalidArgument.
	PreviewLimit(ctx context.Context, target LimitTarget, limit Limit) (failingSteps uint64, err error)
}

// Bounds on limit keys and rates.
const (
	// MaxLimitKeys is how many keys a process can have, each of at most MaxLimitKeyBytes.
	MaxLimitKeys     = 4
	MaxLimitKeyBytes = 128
	// MaxLimits is how many keys and prefixes can have a limit or a pause.
	MaxLimits = 10_000
	// MaxRateMs is the longest window of a rate limit.
	MaxRateMs = 31 * 24 * 60 * 60 * 1000
)

// KindKeyPrefix followed by the kind is the limit key that every process has implicitly.
const KindKeyPrefix = "kind/"

// LimitTarget selects the keys that a limit or pause applies to.
type LimitTarget struct {
	Key string `codec:"1,omitempty" json:"key"`
	// Each makes Key a prefix. The limit then applies separately to each key with that prefix, and
	// those keys are served round-robin. An exact key's limit takes precedence, then that of the
	// longest prefix.
	Each bool `codec:"2,omitempty" json:"each,omitempty"`
}

// Limit is the concurrency limit, rate limit and share of one key. The zero value is unlimited.
type Limit struct {
	// Running is the concurrency limit: the number of live leases at which [Queue.ClaimNext] stops
	// dispatching. Nil means unlimited.
	Running *uint64 `codec:"1,omitempty" json:"running,omitempty"`
	// Starts and PerMs are the rate limit: [Queue.ClaimNext] grants at most Starts leases in any
	// window of PerMs of lease time. Both are 0 if there is no rate limit.
	Starts uint64 `codec:"2,omitempty" json:"starts,omitempty"`
	PerMs  uint64 `codec:"3,omitempty" json:"per_ms,omitempty"`
	// Unfinished and Bytes are the key's share of the state: caps on the number and the size of its
	// unfinished processes. A registration beyond either fails with QuotaExceeded, unless a
	// schedule or a started process has caused it. 0 means no cap. Nil keeps the stored cap, and a
	// key without one inherits it from the longest prefix that has one.
	Unfinished *uint64 `codec:"4,omitempty,format=4" json:"unfinished,omitempty"`
	Bytes      *uint64 `codec:"5,omitempty,format=4" json:"bytes,omitempty"`
	// UnitRates limits the units that steps with the key use. PausableBy has the kinds whose steps
	// may pause the key with a token that is restricted to kinds. Both are kept and inherited like
	// the caps, and an empty list means none.
	UnitRates  *UnitRates `codec:"6,omitempty,format=4" json:"unit_rates,omitempty"`
	PausableBy *KindList  `codec:"7,omitempty,format=4" json:"pausable_by,omitempty"`

	// KeepRunning and KeepRate make [Limits.SetLimit] ignore Running, or Starts and PerMs, and keep
	// what applies to the target: its own limit, or else that of its longest prefix. Unlike a read
	// followed by a write, that cannot undo a concurrent change. They are not stored.
	KeepRunning bool `codec:"-" json:"keep_running,omitempty"`
	KeepRate    bool `codec:"-" json:"keep_rate,omitempty"`
	// KeepOtherUnits does the same for the units that UnitRates does not name. An Amount of 0 then
	// removes the rate of a unit.
	KeepOtherUnits bool `codec:"-" json:"keep_other_units,omitempty"`
}

// LimitRecord is the current state of a limit key or prefix.
type LimitRecord struct {
	Key  string `json:"key"`
	Each bool   `json:"each,omitempty"`
	// Limit is nil if none is set. SetBy and SetAtMs record who set it and when.
	Limit   *Limit `json:"limit,omitempty"`
	SetBy   Author `json:"set_by,omitzero"`
	SetAtMs uint64 `json:"set_at_ms,omitempty"`
	Paused  *Pause `json:"paused,omitempty"`
	// Running counts the slots of leases and steps, and Starts the starts in the current window. A prefix has no
	// counts; use [Limits.ListLimitKeys] to get those of its keys.
	Running uint64 `json:"running"`
	Starts  uint64 `json:"starts"`
	// HeldBack counts the throttled processes: those that are due while this key is at its limit or
	// paused. OldestHeldBackMs is when the oldest of them was registered.
	HeldBack         uint64 `json:"held_back"`
	OldestHeldBackMs uint64 `json:"oldest_held_back_ms,omitempty"`
	// ReservedFor is the starving process for which the key's last slot or start is held, if any.
	ReservedFor string `json:"reserved_for,omitempty"`
	// Unfinished and Bytes are what counts against the caps of the same names in [Limit].
	Unfinished uint64 `json:"unfinished,omitempty"`
	Bytes      uint64 `json:"bytes,omitempty"`
	// Steps is nil unless steps are using the key, are waiting for it, or count against a unit rate.
	Steps *LimitSteps `json:"steps,omitempty"`
}

// LimitKeys wraps the keys in a [ProcessUpdate], to distinguish an empty list from no change.
type LimitKeys struct {
	Keys []string `codec:"1,omitempty" json:"keys"`
}

// UnitRates wraps the unit rates of a [Limit], which are sorted by unit.
type UnitRates struct {
	Rates []UnitRate `codec:"1,omitempty,format=4" json:"rates"`
}

// UnitRate lets steps use at most Amount of a unit in any window of PerMs of lease time.
type UnitRate struct {
	Unit   string `codec:"1,omitempty,format=4" json:"unit"`
	Amount uint64 `codec:"2,omitempty,format=4" json:"amount"`
	PerMs  uint64 `codec:"3,omitempty,format=4" json:"per_ms"`
}

// KindList wraps up to [MaxClaimKinds] kinds. One that ends in * stands for all kinds with that prefix.
type KindList struct {
	Kinds []string `codec:"1,omitempty,format=4" json:"kinds"`
}

// LimitSteps counts the steps under a limit key.
type LimitSteps struct {
	// Running counts those with a permit, and Waiting those that have asked for one.
	Running uint64 `form:"running"`
	Waiting uint64 `form:"waiting"`
	// Used has the amounts in the current windows of the unit rates.
	Used []Amount `form:"used,omitempty"`
}
