// Package pipeline multiplexes the unary calls of a gRPC connection onto one stream, because
// opening a stream per call costs more than most registry calls do. It is transparent to callers:
// [Option] installs a client interceptor, and a [Server] passes each call to a [Handler].
package pipeline

import "time"

const (
	// life is how long a stream accepts calls. Its successor is opened on demand, with the client's
	// current token.
	life = time.Second
	// maxTimeout bounds how long a retired stream stays open for its last calls.
	maxTimeout = 10 * time.Second
	// maxCallBytes is the largest call that is pipelined. Larger ones would delay the others.
	maxCallBytes = 16 << 10
	// messageBytes is the size at which a message is considered full.
	messageBytes = 64 << 10
	// maxGivenUp limits the cancellations in one message.
	maxGivenUp = 10_000
	// MaxMessageBytes is the largest pipeline message that a node accepts. Decoding many small
	// calls takes much more memory than their encoded size.
	MaxMessageBytes = 256 << 10
)
