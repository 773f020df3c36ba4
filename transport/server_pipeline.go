package transport

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/pipeline"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// pipelineService serves pipelined calls. Each passes through the unary interceptors and counts
// toward the limits as if it had been sent on its own.
type pipelineService struct {
	pb.UnimplementedPipelineServer
	local  *localServices
	ending *ending
	server *pipeline.Server
}

// Carry implements pb.PipelineServer.
func (s *pipelineService) Carry(stream pb.Pipeline_CarryServer) error {
	ctx, done := s.ending.forCalls(stream.Context())
	defer done()
	conn, carrying := connOfCall(ctx), &carryingStream{Pipeline_CarryServer: stream, unsent: make(map[uint64]func())}
	return s.server.Serve(ctx, carrying, pipeline.Handler{
		Admit: conn.beginCarried,
		Call: func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			defer conn.endCarried()
			local := &localCall{method: call.GetMethod(), whenSent: func(sent func()) { carrying.whenSent(call.GetId(), sent) }}
			return s.call(ctx, local, call)
		},
		GaveUp: conn.gaveUp,
	})
}

// carryingStream reports when the large responses of a pipeline have been sent. Serve passes every
// response to Send, even after the stream has broken.
type carryingStream struct {
	pb.Pipeline_CarryServer
	mu sync.Mutex
	// unsent has what to call for a response, by the ID of its call.
	unsent map[uint64]func()
}

func (s *carryingStream) whenSent(id uint64, sent func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unsent[id] = sent
}

// Send implements pb.Pipeline_CarryServer.
func (s *carryingStream) Send(message *pb.CarryResponse) error {
	err := s.Pipeline_CarryServer.Send(message)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, answer := range message.GetAnswers() {
		if sent := s.unsent[answer.GetId()]; sent != nil && !answer.GetMore() {
			delete(s.unsent, answer.GetId())
			sent()
		}
	}
	return err
}

func (s *pipelineService) call(ctx context.Context, local *localCall, call *pb.CarriedCall) *pb.CarriedAnswer {
	carried := &pb.CarriedAnswer{Id: call.GetId()}
	answer, err := s.carryOut(ctx, local, call)
	if info := local.trailer[wire.AnswerKey]; len(info) > 0 {
		carried.Info = []byte(info[0])
	}
	if err == nil {
		carried.Answer, err = proto.Marshal(answer)
	}
	if err != nil {
		if refusal, ok := wire.ErrorFromStatus(err); ok {
			err = refusal
		}
		carried.Error = wire.ErrorToPB(err)
	}
	return carried
}

func (s *pipelineService) carryOut(ctx context.Context, local *localCall, call *pb.CarriedCall) (proto.Message, error) {
	if refused := wire.CheckKnown(call); refused != nil {
		return nil, refused
	}
	if pairs := call.GetMetadata(); len(pairs) > 0 {
		sent, _ := metadata.FromIncomingContext(ctx)
		for ; len(pairs) > 1; pairs = pairs[2:] {
			sent.Append(string(pairs[0]), string(pairs[1]))
		}
		ctx = metadata.NewIncomingContext(ctx, sent)
	}
	return s.local.call(ctx, local, func(in *incoming) error {
		if err := in.decode(call.GetRequest()); err != nil {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "request"}, "cannot decode the request: %v", err)
		}
		if wantsPage(in.message) {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "method"}, "list calls cannot be pipelined: call %s directly", call.GetMethod())
		}
		return nil
	})
}

// beginCarried counts a pipelined call as in flight until endCarried, unless there are too many.
func (c *clientConn) beginCarried() error {
	if c == nil {
		return nil
	}
	if rejected := c.owner.calls.take(c.caller); rejected != nil {
		return rejected
	}
	return nil
}

func (c *clientConn) endCarried() {
	if c != nil {
		c.owner.calls.give(c.caller, 1)
	}
}

// gaveUp records pipelined calls that the client canceled.
func (c *clientConn) gaveUp(calls int) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.canceledCalls += calls
	}
}

// exceptPipeline skips a stream interceptor for pipeline streams, because its unary counterpart
// runs for each call in them.
func exceptPipeline(intercept grpc.StreamServerInterceptor) grpc.StreamServerInterceptor {
	return func(service any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
		if info.FullMethod == pb.Pipeline_Carry_FullMethodName {
			return handle(service, stream)
		}
		return intercept(service, stream, info, handle)
	}
}
