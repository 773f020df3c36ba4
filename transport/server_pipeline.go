package transport

import (
	"context"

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
	conn := connOfCall(ctx)
	return s.server.Serve(ctx, stream, pipeline.Handler{
		Call: func(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
			defer conn.beginCarried()()
			return s.call(ctx, call)
		},
		GaveUp: conn.gaveUp,
	})
}

func (s *pipelineService) call(ctx context.Context, call *pb.CarriedCall) *pb.CarriedAnswer {
	carried := &pb.CarriedAnswer{Id: call.GetId()}
	answer, trailer, err := s.carryOut(ctx, call)
	if info := trailer[wire.AnswerKey]; len(info) > 0 {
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

func (s *pipelineService) carryOut(ctx context.Context, call *pb.CarriedCall) (proto.Message, metadata.MD, error) {
	if refused := wire.CheckKnown(call); refused != nil {
		return nil, nil, refused
	}
	if pairs := call.GetMetadata(); len(pairs) > 0 {
		sent, _ := metadata.FromIncomingContext(ctx)
		for ; len(pairs) > 1; pairs = pairs[2:] {
			sent.Append(string(pairs[0]), string(pairs[1]))
		}
		ctx = metadata.NewIncomingContext(ctx, sent)
	}
	if refused := tooManyCalls(ctx); refused != nil {
		return nil, nil, refused
	}
	return s.local.call(ctx, call.GetMethod(), func(request any) error {
		if err := proto.Unmarshal(call.GetRequest(), request.(proto.Message)); err != nil {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "request"}, "cannot decode the request: %v", err)
		}
		if wantsPage(request) {
			return registry.Errorf(registry.CodeInvalidArgument, registry.Fields{Field: "method"}, "list calls cannot be pipelined: call %s directly", call.GetMethod())
		}
		return nil
	})
}

// beginCarried counts a pipelined call as in flight until end is called.
func (c *clientConn) beginCarried() (end func()) {
	if c == nil {
		return func() {}
	}
	c.owner.calls.count(c.caller)
	return func() { c.owner.calls.give(c.caller, 1) }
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
