package registry

import "context"

// Streams stores the text that running processes write for others to follow, such as a model's
// tokens or a log. Implementations are safe for concurrent use. See spec 10.
type Streams interface {
	// WriteStreams applies each write under its fence. It returns one error for each, which is nil
	// if the write is stored. It is not atomic, and is safe to repeat.
	//
	// Errors: InvalidArgument, TooLarge.
	WriteStreams(ctx context.Context, writes []StreamWrite) ([]error, error)
	// ReadStream returns the text after a cursor. It may return none before the wait is over.
	//
	// Errors: InvalidArgument, NotFound, LifeEnded, Unauthenticated.
	ReadStream(ctx context.Context, query StreamQuery) (StreamPage, error)
	// CreateStreamToken returns a token that allows reading one stream of a process's current
	// generation, and nothing else. A ttlMs of 0 selects [DefaultStreamTokenTTLMs].
	//
	// Errors: InvalidArgument, TooLarge, NotFound, QuotaExceeded.
	CreateStreamToken(ctx context.Context, processID, stream string, ttlMs uint64) (StreamToken, error)
}

// Limits on streams; see spec 10.
const (
	MaxStreamsPerProcess = 16
	MaxStreamNameBytes   = 64
	// MaxStreamBytes is how much of a stream is retained. Older text is dropped.
	MaxStreamBytes = 1 << 20
	// MaxStreamWrites limits the writes of one call, and the texts of one write.
	MaxStreamWrites = 1000
	// MaxStreamWriteBytes limits the text of one write.
	MaxStreamWriteBytes     = 256 << 10
	DefaultStreamTokenTTLMs = 5 * 60 * 1000
	MaxStreamTokenTTLMs     = 60 * 60 * 1000
)

// StreamWrite is the text that the holder of a lease has written since its last write.
type StreamWrite struct {
	ProcessID string `codec:"1,omitempty"`
	Fence     Fence  `codec:"2"`
	// Sequence counts the writes under the lease from 1, so that a repeat is stored once. Send one
	// at a time.
	Sequence uint64       `codec:"3,omitempty"`
	Texts    []StreamText `codec:"4,omitempty"`
}

// StreamText is a piece of UTF-8 text for one stream.
type StreamText struct {
	Stream string `codec:"1,omitempty"`
	// Source identifies the code that wrote it, such as the path of a step. First means that this
	// run of that code has not written to the stream before.
	Source string `codec:"2,omitempty"`
	First  bool   `codec:"3,omitempty"`
	Text   string `codec:"4,omitempty"`
}

// StreamQuery holds the arguments of [Streams.ReadStream].
type StreamQuery struct {
	// The stream need not have been written to yet.
	ProcessID, Stream string
	// Cursor is where to resume. The default is the start of the current generation's text.
	Cursor string
	// WaitMs is how long to wait for text or for the end, at most [MaxClaimWaitMs].
	WaitMs uint64
	// Token, if set, is a [StreamToken] that replaces the caller's credentials.
	Token string
}

// StreamPage is the result of [Streams.ReadStream].
type StreamPage struct {
	Chunks []StreamChunk
	// Cursor is for the next query.
	Cursor string
	// State is [StateRunning] until the process has finished and the whole stream has been read.
	State ProcessState
	// Streams has the names of the process's streams, unless the query has a token.
	Streams []string
}

// StreamChunk is a piece of a stream. A reader applies Gap and Reset first, and then adds Text.
type StreamChunk struct {
	Text   string `json:"text"`
	Source string `json:"source"`
	// Reset means that Source has run again, so its earlier text is obsolete.
	Reset bool `json:"reset"`
	// Gap means that text before this chunk has been dropped. That may have held a reset, so any
	// earlier text may be obsolete.
	Gap bool `json:"gap"`
	// Cursor is the position after the chunk. It is valid on every node.
	Cursor string `json:"cursor"`
}

// StreamToken lets a browser follow one stream.
type StreamToken struct {
	Token string `json:"token"`
	// ExpiresAtMs is on the cluster's clock.
	ExpiresAtMs uint64 `json:"expires_at_ms"`
}
