package transport

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// LeaderConns provides connections to the leader's internal (node-to-node) server.
type LeaderConns interface {
	// LeaderConn returns the leader's identity and a connection to it, which may not be established
	// yet. It fails if no leader is known or this node is the leader. The connection must honor
	// call options, as gRPC's does, and must have no retry policy.
	LeaderConn(ctx context.Context) (conn grpc.ClientConnInterface, leaderID, leaderAddr string, err error)
	// LeaderChanged returns a channel that is closed when the leader may have changed.
	LeaderChanged() <-chan struct{}
	// LeaderSilence returns the time since the last contact with a leader.
	LeaderSilence() time.Duration
}

const (
	// leaderWait is how long calls wait for a leader, counted from the last leader contact. It is
	// longer than an election and shorter than the Go client's attempt timeout.
	leaderWait = 3 * time.Second
	// leaderRetry is the retry interval when the connection fails but the leader is unchanged.
	leaderRetry = 250 * time.Millisecond
	// answerTime is the part of a call's deadline reserved for the response.
	answerTime = time.Second
)

// forwarder forwards leader-only calls to the leader.
//
// A write that may have reached the leader is never retried here. Only the client knows whether a
// retry is safe, and the response trailer tells it where to send the next attempt.
type forwarder struct {
	leader func() (id, addr string, self bool)
	conns  LeaderConns
	// stopping is canceled on shutdown, which stops calls from waiting for a leader.
	stopping context.Context
}

// forward is the interceptor. Calls that reach no leader wait for the next one, which is cheaper
// and faster than having clients poll.
func (f *forwarder) forward(ctx context.Context, request any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	call := wire.Calls[info.FullMethod]
	if call == nil || call.Local || call.AnyNode || isStale(request) {
		return handle(ctx, request)
	}
	var waited <-chan time.Time
	for {
		changed := f.conns.LeaderChanged()
		if _, _, self := f.leader(); self {
			return handle(ctx, request)
		}
		answer, trailer, err := f.send(ctx, request.(proto.Message), call)
		// A long poll that was sent again would wait anew, beyond its deadline.
		if registry.CodeOf(err) != registry.CodeNoLeader || waits(request) && f.patience(ctx, request) <= 0 {
			_ = grpc.SetTrailer(ctx, trailer)
			return answer, err
		}
		if waited == nil {
			waited = time.After(f.patience(ctx, request))
		}
		select {
		case <-changed:
			continue
		case <-time.After(leaderRetry):
			continue
		case <-waited:
		case <-f.stopping.Done():
		case <-ctx.Done():
		}
		_ = grpc.SetTrailer(ctx, trailer)
		return nil, err
	}
}

// patience returns how long a call may wait for a leader and still respond within its deadline.
// List calls do not wait, because they hold page slots that other calls need.
func (f *forwarder) patience(ctx context.Context, request any) time.Duration {
	if wantsPage(request) {
		return 0
	}
	wait := leaderWait - f.conns.LeaderSilence()
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		// Even a short deadline outlasts a fast election, which its caller would spend in a backoff.
		reserved := min(answerTime, left/2)
		if poll, ok := request.(interface{ GetWaitMs() uint64 }); ok && poll.GetWaitMs() > 0 {
			reserved = answerTime + time.Duration(min(poll.GetWaitMs(), registry.MaxClaimWaitMs))*time.Millisecond
		}
		wait = min(wait, left-reserved)
	}
	return wait
}

// send sends a call to the leader. A failure before the headers were sent is definite; after that,
// the outcome of a write is unknown.
func (f *forwarder) send(ctx context.Context, request proto.Message, call *wire.Call) (proto.Message, metadata.MD, error) {
	conn, leaderID, leaderAddr, err := f.conns.LeaderConn(ctx)
	if err != nil {
		return nil, answerTrailer(nil, leaderID, leaderAddr), registry.Errorf(registry.CodeNoLeader, registry.Fields{}, "no leader to forward the call to: %v", err)
	}
	answer := call.Answer.New().Interface()
	sent := wire.NewSentTracker()
	var trailer metadata.MD
	ctx, abandon := context.WithCancel(wire.ForwardAccepted(ctx))
	defer abandon()
	if isSafeToRepeat(call, request) {
		// Most calls finish sooner, and then need no goroutine.
		slow := time.AfterFunc(probeTimeout, func() { f.abandonIfGone(ctx, conn, leaderID, abandon) })
		defer slow.Stop()
	}
	err = conn.Invoke(withForwardedPositions(withForwardedCaller(ctx), request), call.Method, request, answer, sent.Option(), grpc.Trailer(&trailer))
	if ctx.Err() != nil {
		leaderID, leaderAddr, _ = f.leader() // the successor, if the call was abandoned
	}
	trailer = answerTrailer(trailer, leaderID, leaderAddr)
	if err == nil {
		return answer, trailer, nil
	}
	if _, answered := wire.ErrorFromStatus(err); answered {
		return nil, trailer, err
	}
	failed := wire.CallError(err, sent, request, call.Write)
	failed.Fields.LeaderID, failed.Fields.LeaderAddr = leaderID, leaderAddr
	return nil, trailer, failed
}

// answerTrailer relays the leader's response metadata or, if there is none, names the leader that
// was tried.
func answerTrailer(trailer metadata.MD, leaderID, leaderAddr string) metadata.MD {
	if values := trailer[wire.AnswerKey]; len(values) > 0 {
		return metadata.MD{wire.AnswerKey: values}
	}
	return wire.AnswerTrailer(registry.AnswerInfo{LeaderID: leaderID, LeaderAddr: leaderAddr})
}

// isStale reports whether a call is a stale read, which this node can serve. Unknown read levels
// are forwarded, and the leader rejects them.
func isStale(request any) bool {
	m, ok := request.(leveled)
	return ok && m.GetReadLevel() == pb.ReadLevel_READ_LEVEL_STALE
}
