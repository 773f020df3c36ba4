package registry

import "context"

// ReadLevel says how current a read must be.
type ReadLevel uint8

// The read levels.
const (
	// Linearizable reads see every write that was acked before they began.
	Linearizable ReadLevel = 0
	// Stale reads are answered by the called node from its own state. The answer
	// info tells how old that may be.
	Stale ReadLevel = 1
)

// SessionStamp identifies a write, so that it happens once however often it is
// sent. Spec A9.
type SessionStamp struct {
	// ID is the session's id from OpenSession.
	ID string
	// Sequence numbers the writes of the session from 1.
	Sequence uint64
	// Floor is the lowest sequence whose answer is still wanted.
	Floor uint64
}

// AnswerInfo describes the state behind an answer, and who leads.
type AnswerInfo struct {
	// Revision, ClockMs and LeaseTimeMs are those of the state just after a write,
	// or of the state that was read.
	Revision    uint64
	ClockMs     uint64
	LeaseTimeMs uint64
	// Term is the raft term known to the answering node.
	Term uint64
	// LeaderID and LeaderAddr are empty if the leader is not known.
	LeaderID   string
	LeaderAddr string
	// LastContactMs is the time since the answering node last heard from the
	// leader; 0 on the leader itself.
	LastContactMs uint64
	// ClusterID is empty if the node belongs to no cluster.
	ClusterID string
	// Word stands for the history of the state, see Position. It is 0 in format 1.
	Word uint64
}

// Position is a revision of a cluster, with the word for the history in which it was
// made. A state that went back to an earlier copy may come to the same revision again,
// with other writes. It does not get the same word.
type Position struct {
	Revision uint64 `json:"revision"`
	Word     uint64 `json:"word"`
}

// Seen is what a client remembers of a cluster. A cluster that does not have it has lost
// writes which it had acknowledged.
type Seen struct {
	// Positions are the latest ones in answers, one for each word.
	Positions []Position
	// FencingToken is the greatest one that the client was granted.
	FencingToken uint64
}

// CallOptions are the options of one call. They are passed in the context, so
// that the methods keep the arguments of the contract.
type CallOptions struct {
	ReadLevel ReadLevel
	Session   *SessionStamp
	// Caller is nil without certificates. Only nodes set it: clients cannot.
	Caller *Caller
	// Author is who makes the call, as he says himself: see WithAuthor.
	Author string
	// Seen is what a caller remembers who asks for work, if he says so. Only nodes set
	// it: clients send it by themselves.
	Seen *Seen
	// BackupFormat is the newest storage format that the caller of SaveBackup reads. If it is 0 or
	// older than the cluster's format, a backup of format 3 or later comes in a wrapper that every
	// version can verify. A version that reads the format restores both forms.
	BackupFormat uint32
	// Answer, if not nil, is filled in before the call returns, also with an
	// error.
	Answer *AnswerInfo
}

type callOptionsKey struct{}

// OptionsFrom returns the call options of a context.
func OptionsFrom(ctx context.Context) CallOptions {
	if ctx == nil {
		return CallOptions{} // the call refuses it by name
	}
	options, _ := ctx.Value(callOptionsKey{}).(CallOptions)
	return options
}

// WithOptions replaces all call options of a context.
func WithOptions(ctx context.Context, options CallOptions) context.Context {
	if ctx == nil {
		return nil // as in OptionsFrom
	}
	return context.WithValue(ctx, callOptionsKey{}, options)
}

// WithReadLevel sets the level of reads under the context.
func WithReadLevel(ctx context.Context, level ReadLevel) context.Context {
	options := OptionsFrom(ctx)
	options.ReadLevel = level
	return WithOptions(ctx, options)
}

// WithSession stamps the next write under the context.
func WithSession(ctx context.Context, stamp SessionStamp) context.Context {
	options := OptionsFrom(ctx)
	options.Session = &stamp
	return WithOptions(ctx, options)
}

// WithAnswerInfo makes calls fill in info. Concurrent calls must not share it.
func WithAnswerInfo(ctx context.Context, info *AnswerInfo) context.Context {
	options := OptionsFrom(ctx)
	options.Answer = info
	return WithOptions(ctx, options)
}

// MaxAuthorBytes bounds the name of WithAuthor. What is longer is cut.
const MaxAuthorBytes = 256

// WithAuthor says who makes the calls under the context, such as "ann@laptop". Where
// something is recorded with its author, and the cluster has no certificates that tell who
// calls, this name is recorded, as one that nobody has checked.
func WithAuthor(ctx context.Context, name string) context.Context {
	options := OptionsFrom(ctx)
	options.Author = name
	return WithOptions(ctx, options)
}
