package transport

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
	"github.com/holdfast-registry/holdfast/transport/wire"
)

// slowLeader responds to a forwarded call after four seconds, and to a probe unless it is silent.
type slowLeader struct {
	grpc.ClientConnInterface
	silent bool
}

func (l slowLeader) Invoke(ctx context.Context, method string, _, _ any, options ...grpc.CallOption) error {
	if method == pb.Node_CurrentTerm_FullMethodName && !l.silent {
		return nil
	}
	for _, option := range options {
		if sent, ok := option.(grpc.PeerCallOption); ok {
			sent.PeerAddr.Addr = nil
		}
	}
	select {
	case <-time.After(4 * time.Second):
		return nil
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

func TestForward_AbandonsOnlyALeaderThatIsDeposedAndSilent(t *testing.T) {
	inSession := &pb.AckWakeRequest{Session: &pb.SessionStamp{Id: "s", Sequence: 1}}
	for _, test := range []struct {
		name, call, successor string
		request               proto.Message
		silent                bool
		// want is 0 if the old leader's response arrives.
		want registry.Code
	}{
		{"a write in a session", "AckWake", "next", inSession, true, registry.CodeOutcomeUnknown},
		{"a read", "GetProcess", "next", &pb.GetProcessRequest{}, true, registry.CodeNoLeader},
		{"a poll", "PollJobs", "next", &pb.PollJobsRequest{PollId: "p"}, true, registry.CodeOutcomeUnknown},
		{"a job with an ID", "SubmitJobs", "next", &pb.SubmitJobsRequest{Jobs: []*pb.JobSpec{{Id: "j"}}}, true, registry.CodeOutcomeUnknown},
		{"a signal with a request ID", "SignalJob", "next", &pb.SignalJobRequest{RequestId: "r"}, true, registry.CodeOutcomeUnknown},
		{"a job without an ID", "SubmitJobs", "next", &pb.SubmitJobsRequest{Jobs: []*pb.JobSpec{{Id: "j"}, {}}}, true, 0},
		{"a signal without a request ID", "SignalJob", "next", &pb.SignalJobRequest{}, true, 0},
		{"a write without a session", "AckWake", "next", &pb.AckWakeRequest{}, true, 0},
		{"a handover", "AckWake", "next", inSession, false, 0},
		{"a silent leader that still leads", "AckWake", "leader", inSession, true, 0},
		{"a silent leader without a successor", "AckWake", "", inSession, true, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			simtime.Test(t, func(t *testing.T) {
				old := slowLeader{silent: test.silent}
				election := &electing{conn: old, changed: make(chan struct{})}
				var elected atomic.Bool
				f := &forwarder{conns: election, leader: func() (string, string, bool) {
					if elected.Load() {
						return test.successor, "", false
					}
					return "leader", "", false
				}}
				time.AfterFunc(time.Second, func() {
					elected.Store(true)
					election.win(old)
				})
				_, _, err := f.send(t.Context(), test.request, wire.CallNamed[test.call])
				if err == nil && test.want != 0 || err != nil && registry.CodeOf(err) != test.want {
					t.Errorf("got %v, want the code %v", err, test.want)
				}
			})
		})
	}
}

// failingLeader loses its connection during every call.
type failingLeader struct {
	grpc.ClientConnInterface
	calls int
}

func (l *failingLeader) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	l.calls++
	return status.FromContextError(context.Canceled).Err()
}

func TestForward_LongPollIsNotSentAgainBeyondItsDeadline(t *testing.T) {
	elected := make(chan struct{})
	close(elected)
	old := new(failingLeader)
	f := &forwarder{conns: &electing{conn: old, changed: elected}, stopping: t.Context()}
	f.leader = func() (string, string, bool) { return "leader", "", false }
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	// A select chooses at random, so one poll could escape a repeat by luck.
	const polls = 50
	for range polls {
		info := &grpc.UnaryServerInfo{FullMethod: pb.Jobs_AwaitJob_FullMethodName}
		if _, err := f.forward(ctx, &pb.AwaitJobRequest{WaitMs: 30_000}, info, nil); registry.CodeOf(err) != registry.CodeNoLeader {
			t.Fatal(err)
		}
	}
	if old.calls != polls {
		t.Errorf("%d polls were sent %d times", polls, old.calls)
	}
}
