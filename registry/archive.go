package registry

import "context"

// Archiving delivers every finished process to an external store, such as the SQL database of
// `holdfast archive run`. While an archive is registered, each finish is appended to a backlog,
// which retains it, even if its process is deleted or continued, until the archive has stored it.
// Implementations are safe for concurrent use. See spec 12.
type Archiving interface {
	// RegisterArchive registers the cluster's only archive, and appends the processes that have
	// finished already to its backlog. Repeating it with the same ID appends them again.
	//
	// Errors: AlreadyExists (another archive is registered), InvalidArgument, TooLarge.
	RegisterArchive(ctx context.Context, id, description string) error

	// DropArchive unregisters the archive and discards its backlog. It is idempotent.
	//
	// Errors: InvalidArgument.
	DropArchive(ctx context.Context, id string) error

	// GetArchive returns the archive. Its ID is empty if none is registered.
	GetArchive(ctx context.Context) (Archive, error)

	// ReadBacklog returns a page of the finishes after a cursor, or after the archive's own if that
	// is zero. It leaves out the first finish's events up to the sequence number afterEvent.
	//
	// Errors: InvalidArgument (the cursor is neither the archive's nor in its backlog).
	ReadBacklog(ctx context.Context, after ArchiveCursor, afterEvent uint64) (BacklogPage, error)

	// AdvanceArchive acquires or renews the archive's lease, and removes the finishes that the archive
	// has stored from the backlog. It is idempotent.
	//
	// Errors: NotFound (this archive is not registered), Busy (another holder has the lease),
	// InvalidArgument (the cursor is not in the backlog), TooLarge.
	AdvanceArchive(ctx context.Context, progress ArchiveProgress) error
}

// MaxArchiveAdvance is how many finishes one call of [Archiving.AdvanceArchive] may cover.
const MaxArchiveAdvance = 10_000

// ArchiveCursor identifies a finish. Positions are consecutive. A cluster that was restored from a
// backup uses some of them again, but with another History.
type ArchiveCursor struct {
	Position uint64 `codec:"1,omitempty" json:"position"`
	// History is the history ID under which the position was assigned; see [Position].
	History uint64 `codec:"2,omitempty" json:"history"`
}

// Archive is the state of the archive and its backlog.
type Archive struct {
	ID          string `json:"id"`
	Description string `json:"description"`
	ClusterID   string `json:"cluster_id"`
	// First is the position of the registration, Cursor that of the last finish that the archive has
	// stored, and Last that of the newest finish.
	First  uint64        `json:"first"`
	Cursor ArchiveCursor `json:"cursor"`
	Last   uint64        `json:"last"`
	// LagMs is how long the oldest finish has been in the backlog, and BacklogBytes is about how much
	// memory the processes in the backlog take.
	LagMs        uint64 `json:"lag_ms"`
	BacklogBytes uint64 `json:"backlog_bytes"`
	// Holder is the last holder of the lease, unless it has released it. IdleMs is the time since the
	// registration or the last [ArchiveProgress], and Problem is what that reported.
	Holder  string `json:"holder,omitempty"`
	IdleMs  uint64 `json:"idle_ms"`
	Problem string `json:"problem,omitempty"`
}

// ArchiveProgress is what an archiver reports.
type ArchiveProgress struct {
	ID string `codec:"1,omitempty"`
	// Holder identifies one run of an archiver. It holds the lease for TTLMs, and 0 releases it.
	Holder string `codec:"2,omitempty"`
	TTLMs  uint64 `codec:"3,omitempty"`
	// Stored is the last finish that is durable in the archive. If it is not after the archive's
	// cursor, the call only affects the lease.
	Stored ArchiveCursor `codec:"4"`
	// Problem is the archiver's latest error, or empty.
	Problem string `codec:"5,omitempty"`
	// Description replaces that of the registration, unless it is empty.
	Description string `codec:"6,omitempty"`
}

// BacklogPage is a part of the backlog. Archive is the state in which it was read.
type BacklogPage struct {
	Archive  Archive
	Finishes []Finish
}

// Finish is one finished generation of a process.
type Finish struct {
	Cursor ArchiveCursor
	// Revision is that of the finish. If the process had finished before the archive was registered,
	// it is that of its last change until then.
	Revision uint64
	// Record omits the declared event types. It is nil if the page resumes within the events.
	Record *ProcessRecord
	// Events omits the core terminal events, since the record has the output. More means that the page
	// ends before the last event.
	Events []ProcessEvent
	More   bool
	// AsNew means that the generation continued as new. Record shows it as completed, and a page
	// without Record does not set it.
	AsNew bool
}
