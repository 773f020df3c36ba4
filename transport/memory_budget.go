package transport

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

const (
	// smallMessage is the size up to which a request or response is exempt from the budgets, so that
	// lease renewals pass when they are exhausted. The limit on calls bounds the small ones.
	smallMessage = 32 << 10
	// responseBytes is the budget for responses that have not been sent.
	responseBytes = 128 << 20
	retryHintMs   = 50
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

// charge takes bytes from the budget until release is called, or returns Overloaded. A message that
// exceeds the limit by itself takes all of it. release may be called more than once.
func (b *budget) charge(caller string, bytes int) (release func(), _ *registry.Error) {
	bytes = min(bytes, b.limit)
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.byCaller[caller]+bytes > b.limit || b.all+bytes-b.limit > b.limit/4 {
		return nil, registry.Errorf(registry.CodeOverloaded, registry.Fields{RetryAfterMs: new(uint64(retryHintMs))},
			"%s on this node total %d bytes, the limit is %d: retry after %d ms", b.what, b.all+bytes, b.limit, retryHintMs)
	}
	b.all += bytes
	b.byCaller[caller] += bytes
	return sync.OnceFunc(func() { b.release(caller, bytes) }), nil
}

func (b *budget) release(caller string, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.all -= bytes
	b.byCaller[caller] -= bytes
	if b.byCaller[caller] == 0 {
		delete(b.byCaller, caller)
	}
}

// payer returns the name under which a call is charged. Session tokens share one, because there is
// one for each of an application's users.
func (c *calls) payer(ctx context.Context) string {
	caller := callerOf(ctx)
	if caller == nil && c.gate != nil {
		caller, _ = c.gate.identify(ctx, true) // the gate reports the error
	}
	switch {
	case caller == nil:
		return callerOfCall(ctx)
	case caller.Role == registry.RoleSession:
		return "session/"
	}
	return caller.Name
}

// chargeResponse is an interceptor that charges a large response until it has been sent. Beyond the
// budget it drops the response, and the caller proceeds as if it had been lost.
func (c *calls) chargeResponse(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	answer, err := handle(ctx, request)
	if err != nil || wantsPage(request) && c.pages != nil { // pages have a limit of their own
		return answer, err
	}
	size := proto.Size(answer.(proto.Message))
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
