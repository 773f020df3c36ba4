package transport

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// smallMessage is the size up to which a request or response is exempt from the budgets, so that
	// lease renewals pass when they are exhausted. The limit on calls bounds the small ones.
	smallMessage = 32 << 10
	// responseBytes is the budget for responses that have not been sent.
	responseBytes = 128 << 20
	// eventGrowth is how much larger a response can get as server-sent events: JSON escapes a control
	// character in six bytes.
	eventGrowth = 8
	retryHintMs = 50
)

// budget limits the bytes that one caller's messages hold. All callers together may hold a quarter
// more, so that one caller cannot lock out the others.
type budget struct {
	what  string
	limit int

	mu       sync.Mutex
	all      int
	byCaller map[string]int
}

func newBudget(what string, limit int) *budget {
	return &budget{what: what, limit: limit, byCaller: make(map[string]int)}
}

// payer is the caller that a message is charged to.
type payer struct {
	name string
	// session is set for a session token. There is one for each of an application's users, so each gets
	// only a part of a caller's limit, and all together get that limit.
	session bool
}

const (
	sessionShare = 16
	// allSessions is no caller's name.
	allSessions = "session/"
)

// charge takes bytes from the budget until release is called, or returns Overloaded. A message that
// exceeds its payer's limit by itself takes all of it. release may be called more than once.
func (b *budget) charge(p payer, bytes int) (release func(), _ *registry.Error) {
	limit, accounts := b.limit, []string{p.name}
	if p.session {
		limit, accounts = b.limit/sessionShare, append(accounts, allSessions)
	}
	bytes = min(bytes, limit)
	b.mu.Lock()
	defer b.mu.Unlock()
	sessionsFull := p.session && b.byCaller[allSessions]+bytes > b.limit
	if sessionsFull || b.byCaller[p.name]+bytes > limit || b.all+bytes > b.limit+b.limit/4 {
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"%s on this node total %d bytes, the limit for this caller is %d: retry after %d ms", b.what, b.all+bytes, limit, retryHintMs)
	}
	b.add(accounts, bytes)
	return sync.OnceFunc(func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.add(accounts, -bytes)
	}), nil
}

// add expects the lock.
func (b *budget) add(accounts []string, bytes int) {
	b.all += bytes
	for _, name := range accounts {
		b.byCaller[name] += bytes
		if b.byCaller[name] == 0 {
			delete(b.byCaller, name)
		}
	}
}

func (c *calls) payer(ctx context.Context) payer {
	caller := callerOf(ctx)
	if caller == nil && c.gate != nil {
		caller, _ = c.gate.identify(ctx, true) // the gate reports the error
	}
	switch {
	case caller == nil:
		return payer{name: callerOfCall(ctx)}
	case caller.Role == registry.RoleSession: // whose names need not differ
		return payer{name: allSessions + caller.TokenID, session: true}
	}
	return payer{name: caller.Name}
}

// chargeResponse is an interceptor that charges a large response until it has been sent. Beyond the
// budget it drops the response, and the caller proceeds as if it had been lost.
func (c *calls) chargeResponse(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	answer, err := handle(ctx, request)
	if err != nil || wantsPage(request) && c.pages != nil { // pages have a limit of their own
		return answer, err
	}
	size := proto.Size(answer.(proto.Message))
	if info.FullMethod == pb.Jobs_ReadStream_FullMethodName && localCallOf(ctx) != nil {
		size *= eventGrowth
	}
	if size <= smallMessage {
		return answer, nil
	}
	release, refused := c.responses.charge(c.payer(ctx), size)
	if refused == nil {
		return whenSent(ctx, answer, connOfCall(ctx).untilClosed(release))
	}
	if call := wire.Calls[info.FullMethod]; call != nil && call.Write {
		return nil, registry.Errorf(registry.CodeOutcomeUnknown, registry.Fields{}, "the call has finished, but its response was dropped: %s", refused.Message)
	}
	return nil, refused
}

// chargeWatches is an interceptor that does for the messages of a watch what chargeResponse does for a
// response. Beyond the budget the stream ends, and its client resumes it. The other streams are few, and
// have small messages.
func (c *calls) chargeWatches(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if info.FullMethod != pb.Watches_WatchEvents_FullMethodName && info.FullMethod != pb.Watches_WatchChanges_FullMethodName {
		return handle(service, stream)
	}
	// As in whenSent, but it must precede the first message. It fails for an HTTP request.
	_ = grpc.SetSendCompressor(stream.Context(), encoding.Identity)
	return handle(service, chargedStream{stream, c})
}

type chargedStream struct {
	grpc.ServerStream
	calls *calls
}

// SendMsg implements grpc.ServerStream.
func (s chargedStream) SendMsg(message any) error {
	ctx, size := s.Context(), proto.Size(message.(proto.Message))
	overHTTP := grpc.ServerTransportStreamFromContext(ctx) == nil
	if overHTTP {
		size *= eventGrowth
	}
	if size <= smallMessage {
		return s.ServerStream.SendMsg(message)
	}
	release, refused := s.calls.responses.charge(s.calls.payer(ctx), size)
	if refused != nil {
		return refused
	}
	if overHTTP { // where sending blocks until the events have been written
		defer release()
		return s.ServerStream.SendMsg(message)
	}
	out, err := whenSent(ctx, message, connOfCall(ctx).untilClosed(release))
	if err != nil {
		return err
	}
	return s.ServerStream.SendMsg(out)
}
