package transport

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// seenKeys are the metadata keys for the positions and fencing token that a caller has observed,
// and the cluster that they belong to.
var seenKeys = []string{wire.ClusterKey, wire.PositionKey, wire.FencingKey}

// asksForWork reports whether a request may be granted a lease. Only then do the caller's observed
// positions matter.
func asksForWork(request any) bool {
	switch request.(type) {
	case *pb.ClaimNextRequest, *pb.ClaimProcessLeaseRequest, *pb.ReclaimProcessLeaseRequest, *pb.AcquireLockRequest, *pb.BatchRequest, *pb.PollJobsRequest:
		return true
	}
	return false
}

// withForwardedPositions copies the caller's observed positions to a forwarded call.
func withForwardedPositions(ctx context.Context, request any) context.Context {
	if !asksForWork(request) {
		return ctx
	}
	var pairs []string
	for _, key := range seenKeys {
		for _, value := range metadata.ValueFromIncomingContext(ctx, key) {
			pairs = append(pairs, key, value)
		}
	}
	return metadata.AppendToOutgoingContext(ctx, pairs...)
}
