package transport

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// probeTimeout is how long a deposed leader may take to respond before it counts as silent. A leader
// that froze has already been silent for a whole election by then.
const probeTimeout = 300 * time.Millisecond

// abandonIfGone calls abandon once the node that has a forwarded call is both deposed and silent. In
// a handover the old leader responds, so its calls finish. abandonIfGone returns when ctx is done.
func (f *forwarder) abandonIfGone(ctx context.Context, conn grpc.ClientConnInterface, leaderID string, abandon func()) {
	for {
		changed := f.conns.LeaderChanged()
		var again <-chan time.Time
		if successor, _, _ := f.leader(); successor != "" && successor != leaderID {
			if isSilent(ctx, conn) {
				abandon()
			}
			again = time.After(time.Second)
		}
		select {
		case <-changed:
		case <-again:
		case <-ctx.Done():
			return
		}
	}
}

// isSilent probes a peer. An error does not count, because a peer that is shutting down rejects new
// calls while it finishes the others.
func isSilent(ctx context.Context, conn grpc.ClientConnInterface) bool {
	// A deadline would also reach the peer, and its error could return before ctx is done.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	timeout := time.AfterFunc(probeTimeout, cancel)
	_, _ = pb.NewNodeClient(conn).CurrentTerm(ctx, new(pb.CurrentTermRequest))
	return !timeout.Stop()
}

// isSafeToRepeat reports whether the caller can repeat a request after an unknown outcome, without a
// second effect. Any other caller depends on the response, however late.
func isSafeToRepeat(call *wire.Call, request proto.Message) bool {
	if !call.Write || call.Repeatable {
		return !call.Long
	}
	switch request := request.(type) {
	case interface{ GetSession() *pb.SessionStamp }:
		return request.GetSession() != nil
	case interface{ GetRequestId() string }:
		return request.GetRequestId() != ""
	case *pb.SubmitJobsRequest:
		return !slices.ContainsFunc(request.GetJobs(), func(job *pb.JobSpec) bool { return job.GetId() == "" })
	case *pb.SignalOrSubmitJobRequest:
		return request.GetJob().GetId() != ""
	case *pb.PollJobsRequest: // its poll ID is required
		return true
	}
	return false
}
