package registry

import "context"

// Pruning deletes finished processes, either on request or automatically by retention rules.
// Implementations are safe for concurrent use. See spec A29.
type Pruning interface {
	// PruneProcesses is like [Retention.PruneTerminalProcesses] but deletes only processes that
	// match the filter. A zero status selects all finished processes. A process that changes during
	// the call may be skipped. A retry deletes and reports only the rest.
	//
	// Errors: InvalidArgument (the filter selects running processes).
	PruneProcesses(ctx context.Context, cutoffEpochMs uint64, filter ProcessListFilter) (ProcessPruneReport, error)

	// SetRetention sets the retention rule for a kind, replacing any existing one. It is
	// idempotent.
	//
	// Errors: InvalidArgument, TooLarge (too many rules).
	SetRetention(ctx context.Context, rule RetentionRule) error

	// RemoveRetention removes the retention rule for a kind, if any. Once it returns, that rule
	// deletes nothing more. It is idempotent.
	RemoveRetention(ctx context.Context, kind string) error

	// ListRetention returns the retention rules, ordered by kind. Without rules, processes are
	// retained forever.
	ListRetention(ctx context.Context) ([]RetentionRule, error)
}

// Limits on retention rules.
const (
	MaxRetentionRules = 100
	MinRetentionMs    = 60 * 1000
	MaxRetentionMs    = 10 * MaxDelayMs
)

// RetentionRule says how long finished processes are retained after their last update. Each period
// is either 0, which means forever, or between [MinRetentionMs] and [MaxRetentionMs]. A process is
// retained longer while another process may still need it.
type RetentionRule struct {
	// Kind is the process kind that the rule applies to. The rule with an empty kind is the default
	// for kinds that have no rule of their own.
	Kind string `codec:"1,omitempty" json:"kind,omitempty"`
	// CompletedMs is the period for processes that succeeded, and FailedMs that for all others.
	CompletedMs uint64 `codec:"2,omitempty" json:"completed_ms,omitempty"`
	FailedMs    uint64 `codec:"3,omitempty" json:"failed_ms,omitempty"`
	// CompletedArchived and FailedArchived delete a process before the end of its period, as soon
	// as the archive has stored it; see [Archiving].
	CompletedArchived bool `codec:"4,omitempty,format=3" json:"completed_archived,omitempty"`
	FailedArchived    bool `codec:"5,omitempty,format=3" json:"failed_archived,omitempty"`
	// WhenFullAfterMs is the age from which the leader may delete a successful process early,
	// oldest first, while the state exceeds 70 % of its quota. In a write, nil keeps the stored
	// value and 0 removes it.
	WhenFullAfterMs *uint64 `codec:"6,omitempty,format=6" json:"when_full_after_ms,omitempty"`
}
