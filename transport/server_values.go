package transport

import (
	"context"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// ValueBackend serves the Values service on any node. Its errors, and those of its readers, have type
// [*registry.Error].
type ValueBackend interface {
	// PutValue stores the bytes of an upload, and returns its receipt.
	PutValue(ctx context.Context, uploadID string, data io.Reader) (registry.LargeValue, error)
	// OpenValue returns a large value. caller is nil in a cluster without certificates.
	OpenValue(ctx context.Context, caller *registry.Caller, at registry.ValueLocation) (registry.LargeValue, io.ReadCloser, error)
}

const (
	// maxTransfers bounds the memory for large values, since each transfer buffers a megabyte or two.
	maxTransfers = 128
	// transferStall is how long a transfer may make no progress.
	transferStall = 30 * time.Second
)

// valueService implements the Values service.
type valueService struct {
	pb.UnimplementedValuesServer
	backend   ValueBackend
	transfers *quota
}

// transfer runs move, which calls progressed after each part. It runs in its own goroutine, because gRPC
// may block it until transfer returns.
func (s *valueService) transfer(ctx context.Context, move func(ctx context.Context, progressed func()) error) error {
	caller := callerOfCall(ctx)
	if refused := s.transfers.take(caller); refused != nil {
		return wire.ErrorToStatus(refused)
	}
	defer s.transfers.give(caller, 1)
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(transferStall, func() {
		cancel(registry.Errorf(registry.CodeOverloaded, registry.Fields{Field: "stream"}, "the transfer made no progress for %v: try again", transferStall))
	})
	defer stall.Stop()
	done := make(chan error, 1)
	go func() { done <- move(ctx, func() { stall.Reset(transferStall) }) }()
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err == nil {
		return nil
	}
	if registry.CodeOf(err) == registry.CodeInternal { // not ours, so the connection has failed
		err = registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "the transfer was interrupted: %v", err)
	}
	return wire.ErrorToStatus(err)
}

func (s *valueService) UploadValue(stream grpc.ClientStreamingServer[pb.UploadValueRequest, pb.UploadValueResponse]) error {
	return s.transfer(stream.Context(), func(ctx context.Context, progressed func()) error {
		first, err := stream.Recv()
		if err != nil && err != io.EOF {
			return err
		}
		value, err := s.backend.PutValue(ctx, first.GetUploadId(), &partReader{rest: first.GetData(), next: func() ([]byte, error) {
			part, err := stream.Recv()
			progressed()
			connOfCall(ctx).passedOn()
			return part.GetData(), err
		}})
		if err != nil {
			return err
		}
		return stream.SendAndClose(&pb.UploadValueResponse{Value: wire.LargeValueToPB(value)})
	})
}

// partReader joins the parts of an upload.
type partReader struct {
	rest []byte
	err  error
	next func() ([]byte, error)
}

func (r *partReader) Read(p []byte) (int, error) {
	for len(r.rest) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.rest, r.err = r.next()
	}
	n := copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

func (s *valueService) ReadValue(request *pb.ReadValueRequest, stream grpc.ServerStreamingServer[pb.ReadValueResponse]) error {
	return s.transfer(stream.Context(), func(ctx context.Context, progressed func()) error {
		at := request.GetLocation()
		value, data, err := s.backend.OpenValue(ctx, callerOf(ctx), registry.ValueLocation{ProcessID: at.GetJobId(), Entry: at.GetEntry(), Life: at.GetGeneration()})
		if err != nil {
			return err
		}
		defer data.Close()
		part := &pb.ReadValueResponse{Value: wire.LargeValueToPB(value)}
		for left := value.Size; left > 0; part = new(pb.ReadValueResponse) {
			part.Data = make([]byte, min(left, wire.ValuePartBytes))
			if _, err := io.ReadFull(data, part.Data); err != nil {
				return err
			}
			left -= uint64(len(part.Data))
			if err := stream.Send(part); err != nil {
				return err
			}
			progressed()
		}
		return nil
	})
}
