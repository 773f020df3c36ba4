package transport

import (
	"context"
	"fmt"
	"io"
	"slices"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/tap"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// localServices dispatches calls received by another server in this process, such as the HTTP API.
// They pass through the same interceptors as gRPC calls, so authentication, limits, auditing and
// forwarding are implemented once.
type localServices struct {
	admit   tap.ServerInHandle
	unary   []grpc.UnaryServerInterceptor
	streams []grpc.StreamServerInterceptor
	byName  map[string]localService
	methods map[string]localMethod // unary methods by full name

	// mu guards drained. Once it is set, no call is added to inFlight.
	mu       sync.Mutex
	drained  bool
	inFlight sync.WaitGroup
}

// begin registers a call, or rejects it if the server is shutting down.
func (s *localServices) begin() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.drained {
		return wire.ErrorToStatus(errStopping())
	}
	s.inFlight.Add(1)
	return nil
}

// drain rejects new calls and waits for those in flight.
func (s *localServices) drain() {
	s.mu.Lock()
	s.drained = true
	s.mu.Unlock()
	s.inFlight.Wait()
}

// localMethod runs a call through the interceptors. decode fills in the request.
type localMethod func(ctx context.Context, decode func(request any) error) (any, error)

type localService struct {
	desc           *grpc.ServiceDesc
	implementation any
}

// RegisterService implements grpc.ServiceRegistrar.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, implementation any) {
	s.local.byName[desc.ServiceName] = localService{desc, implementation}
	for _, method := range desc.Methods {
		s.local.methods["/"+desc.ServiceName+"/"+method.MethodName] = s.local.chain(method.Handler, implementation)
	}
	s.Server.RegisterService(desc, implementation)
}

// Admit applies the checks that need no request body: the call limit and the presence of
// credentials. ctx must come from [HTTPContext].
func (s *Server) Admit(ctx context.Context, service, method string) error {
	sent, _ := metadata.FromIncomingContext(ctx)
	_, err := s.local.admit(ctx, &tap.Info{FullMethodName: "/" + service + "/" + method, Header: sent})
	return err
}

// Call invokes a unary method in process, through the same interceptors as a gRPC call. ctx must
// come from [HTTPContext]. The [registry.AnswerInfo] is also returned with errors.
func (s *Server) Call(ctx context.Context, service, method string, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
	if err := s.local.begin(); err != nil {
		return nil, registry.AnswerInfo{}, err
	}
	defer s.local.inFlight.Done()
	answer, trailer, err := s.local.call(ctx, "/"+service+"/"+method, func(to any) error {
		proto.Merge(to.(proto.Message), request)
		return nil
	})
	info, _ := wire.AnswerFromTrailer(trailer)
	return answer, info, err
}

// call invokes a method. decode fills in the request.
func (s *localServices) call(ctx context.Context, method string, decode func(any) error) (proto.Message, metadata.MD, error) {
	carryOut, ok := s.methods[method]
	if !ok {
		return nil, nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "unknown method %s", method)
	}
	local := &localCall{method: method, request: ctx}
	answer, err := carryOut(grpc.NewContextWithServerTransportStream(ctx, local), decode)
	if err != nil {
		return nil, local.trailer, err
	}
	return answer.(proto.Message), local.trailer, nil
}

// chain builds a method's interceptor chain once. Building it per call would cost as much as
// running some of the interceptors.
func (s *localServices) chain(method grpc.MethodHandler, implementation any) localMethod {
	var chained grpc.UnaryHandler
	// gRPC exposes the final handler only to an interceptor, so capture it with one.
	_, _ = method(implementation, context.Background(), func(any) error { return nil }, func(_ context.Context, _ any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
		for _, intercept := range slices.Backward(s.unary) {
			next := handle
			handle = func(ctx context.Context, request any) (any, error) { return intercept(ctx, request, info, next) }
		}
		chained = handle
		return nil, nil
	})
	throughChain := func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		return chained(ctx, request)
	}
	return func(ctx context.Context, decode func(any) error) (any, error) {
		return method(implementation, ctx, decode, throughChain)
	}
}

// localCall stands in for gRPC's transport stream in the context of an in-process call.
type localCall struct {
	method  string
	trailer metadata.MD
	// request is canceled once the HTTP response has been sent.
	request context.Context
}

// localCallOf returns nil for calls that gRPC dispatched.
func localCallOf(ctx context.Context) *localCall {
	local, _ := grpc.ServerTransportStreamFromContext(ctx).(*localCall)
	return local
}

// Method implements grpc.ServerTransportStream.
func (c *localCall) Method() string               { return c.method }
func (c *localCall) SetHeader(metadata.MD) error  { return nil }
func (c *localCall) SendHeader(metadata.MD) error { return nil }
func (c *localCall) SetTrailer(sent metadata.MD) error {
	if c.trailer != nil {
		sent = metadata.Join(c.trailer, sent)
	}
	c.trailer = sent
	return nil
}

// Stream invokes a streaming method in process and blocks until it finishes. ctx must come from
// [HTTPContext]. received supplies the caller's messages. send is called for each response, never
// concurrently and never after Stream returns.
func (s *Server) Stream(ctx context.Context, service, method string, received <-chan proto.Message, send func(proto.Message) error) error {
	if err := s.local.begin(); err != nil {
		return err
	}
	defer s.local.inFlight.Done()
	called := s.local.byName[service]
	for _, desc := range called.desc.Streams {
		if desc.StreamName != method {
			continue
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream := &localStream{ctx: ctx, received: received, messages: make(chan proto.Message), taken: make(chan error)}
		info := &grpc.StreamServerInfo{FullMethod: "/" + service + "/" + method, IsClientStream: desc.ClientStreams, IsServerStream: desc.ServerStreams}
		handle := desc.Handler
		for i := len(s.local.streams) - 1; i >= 0; i-- {
			next := handle
			handle = func(service any, stream grpc.ServerStream) error {
				return s.local.streams[i](service, stream, info, next)
			}
		}
		ended := make(chan error, 1)
		go func() { ended <- handle(called.implementation, stream) }()
		for {
			select {
			case err := <-ended:
				return err
			case message := <-stream.messages:
				err := send(message)
				select {
				case stream.taken <- err:
				case err := <-ended:
					return err
				}
			}
		}
	}
	return fmt.Errorf("service %s has no stream %s", service, method)
}

// localStream passes messages to the goroutine that called Stream, because no other goroutine may
// write the HTTP response.
type localStream struct {
	ctx      context.Context
	received <-chan proto.Message
	messages chan proto.Message
	taken    chan error
}

// Context implements grpc.ServerStream.
func (s *localStream) Context() context.Context     { return s.ctx }
func (s *localStream) SetHeader(metadata.MD) error  { return nil }
func (s *localStream) SendHeader(metadata.MD) error { return nil }
func (s *localStream) SetTrailer(metadata.MD)       {}

func (s *localStream) RecvMsg(to any) error {
	select {
	case message, open := <-s.received:
		if !open {
			return io.EOF
		}
		proto.Merge(to.(proto.Message), message)
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

func (s *localStream) SendMsg(message any) error {
	select {
	case s.messages <- message.(proto.Message):
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
	select {
	case err := <-s.taken:
		return err
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}
