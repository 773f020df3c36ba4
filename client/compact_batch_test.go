package client

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/core/journal"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/registry/operation"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func TestBatch_UsesTemplatesUnlessTheClientHasInterceptors(t *testing.T) {
	intercept := grpc.WithChainUnaryInterceptor(func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, opts ...grpc.CallOption) error {
		return invoke(ctx, method, request, response, conn, opts...)
	})
	for wantTemplates, opts := range map[bool][]Option{true: nil, false: {WithDialOptions(intercept)}} {
		requests := make(chan *pb.BatchRequest, 1)
		n := newLeaseNode(t)
		n.on(&pb.BatchRequest{}, func(_ context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
			requests <- request.(*pb.BatchRequest)
			return new(pb.BatchResponse), registry.AnswerInfo{}, nil
		})
		_, err := mustDialSessions(t, []string{n.addr}, opts...).Batch(t.Context(), []registry.Operation{
			operation.RegisterProcess{Registration: journal.NewJob("a", "job", nil)},
			operation.RegisterProcess{Registration: journal.NewJob("b", "job", registry.JSON("1"))},
		})
		mustSucceed(t, err)
		request := <-requests
		if isWhole := request.Operations[1].GetRegisterProcess() != nil; isWhole == wantTemplates {
			t.Errorf("the node got %v, want templates: %v", request, wantTemplates)
		}
	}
}
