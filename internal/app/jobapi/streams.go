package jobapi

import (
	"context"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// WriteStreams implements [pb.JobsServer].
func (s *Service) WriteStreams(ctx context.Context, in *pb.WriteStreamsRequest) (*pb.WriteStreamsResponse, error) {
	errs, err := s.node.WriteStreams(ctx, wire.StreamWritesFromPB(in))
	out := new(pb.WriteStreamsResponse)
	for i, err := range errs {
		if err != nil {
			rejection := registry.AsError(err)
			out.Rejected = append(out.Rejected, &pb.JobStreamRejection{Index: uint32(i), Code: rejection.Code.String(), Message: rejection.Message})
		}
	}
	return out, err
}

// ReadStream implements [pb.JobsServer].
func (s *Service) ReadStream(ctx context.Context, in *pb.ReadStreamRequest) (*pb.ReadStreamResponse, error) {
	page, err := s.node.ReadStream(ctx, registry.StreamQuery{ProcessID: in.JobId, Stream: in.Stream, Cursor: in.Cursor, WaitMs: in.WaitMs, Token: in.Token})
	return wire.StreamPageToPB(page), err
}

// CreateStreamToken implements [pb.JobsServer].
func (s *Service) CreateStreamToken(ctx context.Context, in *pb.CreateStreamTokenRequest) (*pb.CreateStreamTokenResponse, error) {
	token, err := s.node.CreateStreamToken(ctx, in.JobId, in.Stream, in.TtlMs)
	return &pb.CreateStreamTokenResponse{Token: token.Token, ExpiresAtMs: token.ExpiresAtMs}, err
}
