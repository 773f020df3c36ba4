package registry

import "context"

// Outboxes delivers the rows of an application's transactional outbox exactly once. Applications
// use it through `holdfast outbox run` or package worksql. Implementations are safe for concurrent
// use. See spec 14.
type Outboxes interface {
	// AcquireOutbox grants the lease of an outbox with a new fencing token, and creates the outbox if
	// necessary.
	//
	// Errors: Busy (another holder has the lease), AlreadyExists (the outbox belongs to another
	// database), InvalidArgument, PermissionDenied, TooLarge.
	AcquireOutbox(ctx context.Context, claim OutboxClaim) (OutboxLease, error)

	// DeliverOutbox renews the lease, applies rows, and returns a receipt for each. It is idempotent.
	//
	// Errors: Fenced, InvalidArgument, PermissionDenied, TooLarge.
	DeliverOutbox(ctx context.Context, delivery OutboxDelivery) ([]OutboxReceipt, error)

	// NeededSteps returns the keys of those steps whose stored results a job may still read. name is
	// the caller's outbox.
	//
	// Errors: InvalidArgument, PermissionDenied, TooLarge.
	NeededSteps(ctx context.Context, name string, steps []StoredStep) ([]string, error)

	// ListOutboxes returns the outboxes, ordered by name.
	ListOutboxes(ctx context.Context) ([]Outbox, error)

	// DropOutbox removes an outbox with its receipts. It is idempotent.
	//
	// Errors: Busy (a relay has the lease), InvalidArgument.
	DropOutbox(ctx context.Context, name string) error
}

// Limits on outboxes.
const (
	MaxOutboxes = 100
	// MaxOutboxRows limits the rows of a delivery, and the steps of [Outboxes.NeededSteps].
	MaxOutboxRows = 1000
)

// OutboxClaim asks for the lease of an outbox.
type OutboxClaim struct {
	Name string `codec:"1,omitempty"`
	// DatabaseID identifies the database, and Description is its URL without passwords.
	DatabaseID  string `codec:"2,omitempty"`
	Description string `codec:"3,omitempty"`
	// Holder identifies one run of a relay. It gets the lease for TTLMs.
	Holder string `codec:"4,omitempty"`
	TTLMs  uint64 `codec:"5,omitempty"`
	// ClusterID is that of the cluster that the database belongs to, or empty. Any other cluster
	// rejects the claim with InvalidArgument.
	ClusterID string `codec:"6,omitempty"`
	// Adopt takes over an outbox that belongs to another database.
	Adopt bool `codec:"7,omitempty"`
}

// OutboxLease is the result of [Outboxes.AcquireOutbox].
type OutboxLease struct {
	ClusterID    string
	FencingToken uint64
	// Receipts are those of the last delivery, which the database may not have recorded.
	Receipts []OutboxReceipt
	// TimeSkipping means that the cluster skips time. Each skip waits for two deliveries with an empty
	// backlog, so the relay should measure that often.
	TimeSkipping bool
}

// OutboxDelivery is one request of the relay that holds the lease.
type OutboxDelivery struct {
	Name         string
	FencingToken uint64
	// Sequence starts at 0 with each lease. A higher number than the last confirms that the database has
	// recorded the last receipts. With the same number, Rows is ignored.
	Sequence uint64
	// TTLMs renews the lease, and 0 releases it.
	TTLMs uint64
	Rows  []OutboxRow
	// Backlog replaces the last report.
	Backlog OutboxBacklog
}

// OutboxRow is a submit or a signal.
type OutboxRow struct {
	// ID is repeated in the receipt.
	ID string
	// After has the indexes of earlier rows of the delivery. If one of them is delayed, so is this one.
	After []uint64
	// A row has either Job, or the other fields.
	Job    *ProcessRegistration
	JobID  string
	Signal string
	Value  JSON
	// Queued delays the row if it would create a job, because others have been waiting for its quota.
	Queued bool
}

// OutboxReceipt is the outcome of a row.
type OutboxReceipt struct {
	RowID string
	// Error is why the row was not accepted, or nil. It is also nil for a row that was delayed only by
	// After or Queued.
	Error *Error
	// Delayed means that the row must be delivered again.
	Delayed bool
}

// OutboxBacklog is what a relay reports about its database.
type OutboxBacklog struct {
	// Rows counts the rows that are waiting, up to 100,000, and Delayed those that wait for a quota.
	Rows    uint64 `codec:"1,omitempty" json:"rows"`
	Delayed uint64 `codec:"2,omitempty" json:"delayed"`
	// LagMs is the age of the oldest row.
	LagMs uint64 `codec:"3,omitempty" json:"lag_ms"`
	// Rejected counts the rows that were set aside and not superseded, up to 100,000.
	Rejected uint64 `codec:"4,omitempty" json:"rejected"`
	// Problem is the relay's latest error, or empty.
	Problem string `codec:"5,omitempty" json:"problem,omitempty"`
}

// Outbox is the status of an outbox.
type Outbox struct {
	Name        string `json:"name"`
	Description string `json:"description"`
	// Holder is the relay whose lease is live, or empty.
	Holder string `json:"holder,omitempty"`
	// IdleMs is the time since a relay last reported Backlog.
	IdleMs  uint64        `json:"idle_ms"`
	Backlog OutboxBacklog `json:"backlog"`
	// Accepted counts the rows that have taken effect.
	Accepted uint64 `json:"accepted"`
	// Unconfirmed counts the receipts of rows that the database may still have.
	Unconfirmed uint64 `json:"unconfirmed"`
}

// StoredStep identifies the stored result of a SQL step.
type StoredStep struct {
	Key   string
	JobID string
	Path  string
}
