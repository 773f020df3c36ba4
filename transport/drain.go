package transport

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
)

// cutoffLimit is how long canceled calls have to respond.
const cutoffLimit = time.Second

// ending cancels calls during shutdown, so that each one gets a registry error. If the connection
// were simply closed, the client would see a bare gRPC Unavailable, which does not say whether the
// call took effect.
type ending struct {
	// waits covers streams and long polls; calls covers everything else.
	waits, calls       context.Context
	endWaits, endCalls context.CancelCauseFunc
}

func newEnding() *ending {
	e := &ending{}
	e.waits, e.endWaits = context.WithCancelCause(context.Background())
	e.calls, e.endCalls = context.WithCancelCause(context.Background())
	return e
}

func errStopping() *registry.Error {
	return registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "this node is shutting down: retry on another node")
}

// Drain shuts the server down gracefully. New calls are rejected, streams and long polls are
// canceled immediately, and other calls are canceled when ctx is done. Calls that ignore
// cancellation have their connections closed.
func (s *Server) Drain(ctx context.Context) {
	cause := errStopping()
	s.ending.endWaits(cause)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.GracefulStop()
		s.local.drain()
	}()
	select {
	case <-stopped:
		return
	case <-ctx.Done():
	}
	s.ending.endCalls(cause)
	select {
	case <-stopped:
		return
	case <-time.After(cutoffLimit):
	}
	// Stop also waits for handlers, and a handler blocked on a hung log store returns only when
	// Raft stops.
	go s.Stop()
	select {
	case <-stopped:
	case <-time.After(cutoffLimit):
	}
}

// until returns a context that is canceled when either ctx or end is.
func until(ctx, end context.Context) (context.Context, func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	unhook := context.AfterFunc(end, func() { cancel(context.Cause(end)) })
	return ctx, func() {
		unhook()
		cancel(nil)
	}
}

// forCalls returns a context that many calls can share and that Drain cancels.
func (e *ending) forCalls(ctx context.Context) (context.Context, func()) {
	ctx, done := until(ctx, e.calls)
	return context.WithValue(ctx, endingKey{}, e), done
}

type endingKey struct{}

func (e *ending) unary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	end := e.calls
	if waits(request) {
		end = e.waits
	} else if ctx.Value(endingKey{}) != nil {
		return handle(ctx, request)
	}
	ctx, done := until(ctx, end)
	defer done()
	return handle(ctx, request)
}

func (e *ending) stream(service any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	ctx, done := until(stream.Context(), e.waits)
	defer done()
	return handle(service, endingStream{stream, ctx})
}

// endingStream overrides the context of a stream.
type endingStream struct {
	grpc.ServerStream
	ctx context.Context
}

// Context implements grpc.ServerStream.
func (s endingStream) Context() context.Context { return s.ctx }
