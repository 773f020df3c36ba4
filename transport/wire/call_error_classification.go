package wire

import (
	"net"
	"regexp"
	"strconv"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
)

// SentTracker records whether a call's headers were sent, in which case a node may have acted on
// it. Pass its Option to the call:
//
//	sent := wire.NewSentTracker()
//	answer, err := client.AckWake(ctx, request, sent.Option())
//	if err != nil {
//		return wire.CallError(err, sent, request, true)
//	}
//
// gRPC sets the peer of a call when its headers are queued. A stats.Handler could observe the same
// event, but must be installed at dial time, and forgetting it would make every call look unsent.
type SentTracker struct {
	peer peer.Peer
}

// nobody is the peer of a call that was not sent.
type nobody struct{ net.Addr }

// NewSentTracker returns a tracker for one call.
func NewSentTracker() *SentTracker {
	return &SentTracker{peer: peer.Peer{Addr: nobody{}}}
}

// Option returns the call option that attaches the tracker to a call.
func (t *SentTracker) Option() grpc.CallOption { return grpc.Peer(&t.peer) }

// Sent reports whether the headers were sent. Call it after the RPC has returned.
func (t *SentTracker) Sent() bool {
	_, unsent := t.peer.Addr.(nobody)
	return !unsent
}

// CallError classifies a failed call. If a node responded, it returns that error. Otherwise it
// returns a definite NoLeader for a read or an unsent request, and OutcomeUnknown for a write that
// was sent.
func CallError(err error, sent *SentTracker, request proto.Message, write bool) *registry.Error {
	if answered, ok := ErrorFromStatus(err); ok {
		return answered
	}
	if refused := Sendable(request); refused != nil {
		return refused
	}
	text := cause(status.Convert(err).Message())
	switch {
	case status.Code(err) == codes.Unimplemented:
		return registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "the server does not support this call: %s", text)
	case strings.HasPrefix(text, "unexpected HTTP status code received from server: 413 "): // gRPC has no code for it
		return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: rules.FieldProxy},
			"a proxy has rejected the request for its size (HTTP 413): raise its limit to 2 MiB, or to 64 MiB for large values")
	case !sent.Sent():
		return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "nothing was sent: %s", text)
	case write:
		return registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the request was sent, but no response arrived: %s", text)
	default:
		return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the read was sent, but no response arrived: %s", text)
	}
}

// failedConnection matches gRPC's message for a failed connection, which quotes the reason.
var failedConnection = regexp.MustCompile(`connection error: desc = ("(?:[^"\\]|\\.)*")`)

// cause strips gRPC's boilerplate from an error message.
func cause(text string) string {
	if found := failedConnection.FindStringSubmatch(text); found != nil {
		if reason, err := strconv.Unquote(found[1]); err == nil {
			text = reason
		}
	}
	for _, around := range []string{"transport: ", "authentication handshake failed: ", "Error while dialing: ", "error reading server preface: "} {
		text = strings.TrimPrefix(text, around)
	}
	return text
}

// Sendable returns the reason why a request cannot be sent, or nil. gRPC opens the stream before it
// encodes the request and does not report the reason, so failed calls are rechecked here.
func Sendable(request proto.Message) *registry.Error {
	if refused := CheckSize(request); refused != nil {
		return refused
	}
	if _, err := proto.Marshal(request); err != nil {
		if refused := badText(request); refused != nil {
			return refused
		}
		return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "request"}, "cannot encode the request: %v", err)
	}
	return nil
}

// CheckSize returns TooLarge if a request exceeds [registry.MaxRequestBytes].
func CheckSize(request proto.Message) *registry.Error {
	size, limit := uint64(proto.Size(request)), uint64(registry.MaxRequestBytes)
	if size <= limit {
		return nil
	}
	return registry.Errorf(registry.CodeTooLarge, registry.Fields{Field: "request", Limit: &limit, Value: &size},
		"the request has %d bytes, more than the %d allowed", size, limit)
}

// AnswerError returns the error for a response that cannot be decoded.
func AnswerError(err error) *registry.Error {
	return registry.Errorf(registry.CodeInternal, registry.Fields{}, "cannot decode the response: %v", err)
}
