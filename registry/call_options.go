package registry

import "context"

// ReadLevel is the consistency level of a read.
type ReadLevel uint8

// Values of [ReadLevel].
const (
	// Linearizable reads observe every write that was acknowledged before they began.
	Linearizable ReadLevel = 0
	// Stale reads are served from the called node's local state. [AnswerInfo] indicates how far
	// behind that state may be.
	Stale ReadLevel = 1
)

// SessionStamp is the request ID of a write within a client session. The write is applied at most
// once, however often it is sent. See [Sessions] and spec A9.
type SessionStamp struct {
	// ID is the session ID returned by [Sessions.OpenSession].
	ID string
	// Sequence numbers the session's writes, starting at 1.
	Sequence uint64
	// Floor is the lowest sequence number whose response the client still needs.
	Floor uint64
}

// AnswerInfo is the response header of a call. It identifies the state that served the call, and
// the current leader.
type AnswerInfo struct {
	// Revision, ClockMs and LeaseTimeMs describe the state that was read, or the state immediately
	// after a write.
	Revision    uint64
	ClockMs     uint64
	LeaseTimeMs uint64
	// Term is the Raft term known to the responding node.
	Term uint64
	// LeaderID and LeaderAddr are empty if the leader is not known.
	LeaderID   string
	LeaderAddr string
	// LastContactMs is the time since the responding node last heard from the leader. It is 0 on
	// the leader.
	LastContactMs uint64
	// ClusterID is empty if the node belongs to no cluster.
	ClusterID string
	// Word is the history ID of the state; see [Position].
	Word uint64
	// MembersHash changes when the addresses of the members do.
	MembersHash uint32
}

// Position is a revision together with its history ID, Word, which identifies the sequence of
// leaders under which the revision was written. A cluster that was rolled back to an earlier copy
// can reach the same revision again with different writes, but not with the same history ID.
type Position struct {
	Revision uint64 `json:"revision"`
	Word     uint64 `json:"word"`
}

// Seen is what a client has observed of a cluster. If the cluster's history does not include it,
// the cluster has lost acknowledged writes.
type Seen struct {
	// Positions holds the latest position seen in a response, one per history ID.
	Positions []Position
	// FencingToken is the highest token that the client was granted.
	FencingToken uint64
}

// CallOptions are per-call options. They travel in the context so that the method signatures match
// the spec.
type CallOptions struct {
	ReadLevel ReadLevel
	Session   *SessionStamp
	// Caller is the authenticated caller, or nil without TLS. Only nodes can set it.
	Caller *Caller
	// Author is the caller's self-reported name; see [WithAuthor].
	Author string
	// Seen is what a caller that asks for work has observed, if it reports that. Only nodes set
	// this field; clients send the information automatically.
	Seen *Seen
	// BackupFormat is the newest storage format that the caller of SaveBackup reads. If it is 0 or
	// older than the cluster's format, the backup comes in a wrapper that every version can verify.
	// A version that reads the format restores both forms.
	BackupFormat uint32
	// LargeValues is set by [WithLargeValues].
	LargeValues bool
	// View is set by [WithView].
	View bool
	// WithoutLocks is set by [WithoutLocks].
	WithoutLocks bool
	// Answer, if not nil, receives the response header before the call returns, even on error.
	Answer *AnswerInfo
}

type callOptionsKey struct{}

// OptionsFrom returns the call options carried by ctx.
func OptionsFrom(ctx context.Context) CallOptions {
	if ctx == nil {
		return CallOptions{} // the call itself rejects a nil context
	}
	options, _ := ctx.Value(callOptionsKey{}).(CallOptions)
	return options
}

// WithOptions returns a context that carries options in place of any earlier call options.
func WithOptions(ctx context.Context, options CallOptions) context.Context {
	if ctx == nil {
		return nil // as in OptionsFrom
	}
	return context.WithValue(ctx, callOptionsKey{}, options)
}

// WithReadLevel returns a context whose reads use the given consistency level.
func WithReadLevel(ctx context.Context, level ReadLevel) context.Context {
	options := OptionsFrom(ctx)
	options.ReadLevel = level
	return WithOptions(ctx, options)
}

// WithSession returns a context that attaches the request ID stamp to the next write.
func WithSession(ctx context.Context, stamp SessionStamp) context.Context {
	options := OptionsFrom(ctx)
	options.Session = &stamp
	return WithOptions(ctx, options)
}

// WithAnswerInfo returns a context whose calls store their response header in info. Concurrent
// calls must not share info.
func WithAnswerInfo(ctx context.Context, info *AnswerInfo) context.Context {
	options := OptionsFrom(ctx)
	options.Answer = info
	return WithOptions(ctx, options)
}

// MaxAuthorBytes limits the name passed to [WithAuthor]. Longer names are truncated.
const MaxAuthorBytes = 256

// WithAuthor returns a context whose calls are attributed to name, such as "ann@laptop". If an
// action is recorded with its [Author] and the cluster has no certificates to identify the caller,
// this name is recorded as unverified.
func WithAuthor(ctx context.Context, name string) context.Context {
	options := OptionsFrom(ctx)
	options.Author = name
	return WithOptions(ctx, options)
}
