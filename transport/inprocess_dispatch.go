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

	"github.com/holdfast-registry/holdfast/internal/core/rules"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// localServices dispatches calls received by another server in this process, such as the HTTP API.
// They pass through the same interceptors as gRPC calls, so authentication, limits, auditing and
// forwarding are implemented once.
type localServices struct {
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

// localMethod runs a call through the interceptors. decode gets the [incoming] request.
type localMethod func(ctx context.Context, decode func(in any) error) (any, error)

type localService struct {
	desc           *grpc.ServiceDesc
	implementation any
}

// RegisterService implements grpc.ServiceRegistrar.
func (s *Server) RegisterService(desc *grpc.ServiceDesc, implementation any) {
	s.local.byName[desc.ServiceName] = localService{desc, implementation}
	guarded := *desc
	guarded.Methods = slices.Clone(desc.Methods)
	for i, method := range desc.Methods {
		name := "/" + desc.ServiceName + "/" + method.MethodName
		handle, intercept := s.calls.receiving(name, method.Handler), s.local.chain(method.Handler, implementation)
		guarded.Methods[i].Handler = handle
		s.local.methods[name] = func(ctx context.Context, decode func(any) error) (any, error) {
			return handle(implementation, ctx, decode, intercept)
		}
	}
	s.Server.RegisterService(&guarded, implementation)
}

// Admit applies the checks that need no request body: the call limit and the presence of
// credentials. ctx must come from [HTTPContext].
func (s *Server) Admit(ctx context.Context, service, method string) error {
	sent, _ := metadata.FromIncomingContext(ctx)
	_, err := s.calls.tap(ctx, &tap.Info{FullMethodName: "/" + service + "/" + method, Header: sent})
	return err
}

// Authenticate checks the caller's credentials and role, so that no body is read for a caller who may
// not make the call. It may wait for the leader. ctx must come from [HTTPContext].
func (s *Server) Authenticate(ctx context.Context, service, method string) error {
	name := "/" + service + "/" + method
	denial := s.calls.gate.preflight(ctx, name)
	if denial == nil {
		return nil
	}
	connOfCall(ctx).discardBody()
	return s.calls.reject(name, denial)
}

// Call invokes a unary method in process, through the same interceptors as a gRPC call. ctx must
// come from [HTTPContext]. The [registry.AnswerInfo] is also returned with errors.
func (s *Server) Call(ctx context.Context, service, method string, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
	if err := s.local.begin(); err != nil {
		return nil, registry.AnswerInfo{}, err
	}
	defer s.local.inFlight.Done()
	encoded, err := proto.Marshal(request)
	if err != nil {
		return nil, registry.AnswerInfo{}, wire.ErrorToStatus(wire.Sendable(request))
	}
	// The context of an HTTP request is canceled once its response has been sent.
	local := &localCall{method: "/" + service + "/" + method, whenSent: func(sent func()) { context.AfterFunc(ctx, sent) }}
	answer, err := s.local.call(ctx, local, func(in *incoming) error { return in.decode(encoded) })
	info, _ := wire.AnswerFromTrailer(local.trailer)
	return answer, info, err
}

// call invokes a method. decode fills in the request.
func (s *localServices) call(ctx context.Context, local *localCall, decode func(*incoming) error) (proto.Message, error) {
	carryOut, ok := s.methods[local.method]
	if !ok {
		return nil, registry.Errorf(registry.CodeUnsupported, registry.Fields{}, "unknown method %s", rules.CutText(local.method, registry.MaxIDBytes))
	}
	answer, err := carryOut(grpc.NewContextWithServerTransportStream(ctx, local), func(in any) error { return decode(in.(*incoming)) })
	if err != nil {
		return nil, err
	}
	return answer.(proto.Message), nil
}

// chain builds a method's interceptor chain once. Building it per call would cost as much as
// running some of the interceptors.
func (s *localServices) chain(method grpc.MethodHandler, implementation any) grpc.UnaryServerInterceptor {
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
	return func(ctx context.Context, request any, _ *grpc.UnaryServerInfo, _ grpc.UnaryHandler) (any, error) {
		return chained(ctx, request)
	}
}

// localCall stands in for gRPC's transport stream in the context of an in-process call.
type localCall struct {
	method  string
	trailer metadata.MD
	// whenSent arranges for sent to be called once the response has been sent.
	whenSent func(sent func())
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

func (s *localStream) RecvMsg(in any) error {
	select {
	case message, open := <-s.received:
		if !open {
			return io.EOF
		}
		proto.Merge(in.(*incoming).message, message)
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
