package registry

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// ChangeKind is the type of a [ProcessChange]. The numbers are stored and sent on the wire, so they
// are never reused. Zero is invalid.
type ChangeKind uint8

// Values of [ChangeKind]. A client that receives an unknown kind should read the process again.
const (
	// ChangeRegistered means that a generation of the process began.
	ChangeRegistered ChangeKind = 1
	// ChangeAppended means that a non-terminal event was appended at Sequence.
	ChangeAppended ChangeKind = 2
	// ChangeEnded means that the terminal event was appended at Sequence.
	ChangeEnded ChangeKind = 3
	// ChangeStarted means that the first start was recorded.
	ChangeStarted ChangeKind = 4
	// ChangeExternalRef means that an external reference was attached.
	ChangeExternalRef ChangeKind = 5
	// ChangeAbandonRequested means that the first abandon request was recorded.
	ChangeAbandonRequested ChangeKind = 6
	// ChangeWait means that the wait was set or cleared.
	ChangeWait ChangeKind = 7
	// ChangeLease means that a lease was granted or released. Expiry produces no change.
	ChangeLease ChangeKind = 8
	// ChangeLeaseExtended means that the lease's expiry time was moved.
	ChangeLeaseExtended ChangeKind = 9
	// ChangeGrant means that a handle grant was created, transferred or revoked.
	ChangeGrant ChangeKind = 10
	// ChangeAck means that a wake was acknowledged.
	ChangeAck ChangeKind = 11
	// ChangeWakeTarget means that the wake target was cleared because its session was deleted.
	ChangeWakeTarget ChangeKind = 12
	// ChangePruned means that a generation of the process was deleted, with its record, events,
	// wake acknowledgments, handle grants and lease.
	ChangePruned ChangeKind = 13
	// ChangeUpdated means that [Queue.UpdateProcess] changed the process.
	ChangeUpdated ChangeKind = 14
)

// ProcessChange is a notification in the change feed. It does not carry the new state, so read the
// process to get it. The process may have changed again by then.
type ProcessChange struct {
	// Revision is the revision after the change. Changes with the same revision are atomic.
	Revision  uint64     `json:"revision"`
	ProcessID string     `json:"process_id"`
	Life      uint64     `json:"life"`
	Kind      ChangeKind `json:"kind"`
	// Sequence is the sequence number of the appended event or the acknowledged wake, or 0.
	Sequence uint64 `json:"sequence,omitempty"`
}

// EventCursor is the position after an event in a process's log. Life is the generation, where 0
// means the one that is current when the cursor is first used. The zero cursor is the start of the
// log.
type EventCursor struct {
	Life     uint64
	Sequence uint64
}

// ChangeCursor is the position in the change feed after all changes up to a revision. It is valid
// on every node. The zero cursor means the revision that is current when it is first used.
type ChangeCursor struct {
	// ClusterID identifies the cluster that the revision belongs to. Restoring a backup creates a
	// new cluster.
	ClusterID string
	Revision  uint64
}

// String returns the cursor in the format that [ParseChangeCursor] accepts.
func (c ChangeCursor) String() string {
	return fmt.Sprintf("%s.%d", c.ClusterID, c.Revision)
}

// ParseChangeCursor parses the result of [ChangeCursor.String]. The empty string is the zero
// cursor. It returns InvalidArgument if text is malformed.
func ParseChangeCursor(text string) (ChangeCursor, error) {
	if text == "" {
		return ChangeCursor{}, nil
	}
	invalid := Errorf(CodeInvalidArgument, Fields{Field: "cursor"}, "%q is not a valid change cursor: use the cursor returned with a change", text)
	dot := strings.LastIndexByte(text, '.')
	if dot > MaxIDBytes || strings.TrimSpace(text[:max(0, dot)]) == "" || !utf8.ValidString(text) || strings.ContainsFunc(text, unicode.IsControl) {
		return ChangeCursor{}, invalid
	}
	revision, err := strconv.ParseUint(text[dot+1:], 10, 64)
	if err != nil {
		return ChangeCursor{}, invalid
	}
	return ChangeCursor{ClusterID: text[:dot], Revision: revision}, nil
}

// EventWatch requests the events of a process after a cursor, both stored and future ones.
type EventWatch struct {
	ProcessID string
	After     EventCursor
	// EventType, if not empty, selects the events of one type.
	EventType string
	// EndOnly selects only the terminal event.
	EndOnly bool
	// LargeValues is like [WithLargeValues]. Without it, the watch ends with Unsupported before an
	// event that has a large value.
	LargeValues bool
}

// Limits on a page of watched events or changes. A page always holds at least one event, and never
// splits the changes of one revision.
const (
	WatchPageRows  = 500
	WatchPageBytes = 256 << 10
)

// WatchedEvents is a page of events delivered by a watch.
type WatchedEvents struct {
	// Life is the generation of the process that the events belong to.
	Life   uint64
	Events []ProcessEvent
	// More is true if further events are already available.
	More bool
}

// WatchedChanges is a page of the change feed. Cursor is the position after it.
type WatchedChanges struct {
	Changes []ProcessChange
	Cursor  ChangeCursor
}
