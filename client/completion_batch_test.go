package client

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

var smallEnd = registry.ProcessEnd{ProcessID: "p", Output: registry.ProcessAwaitOutput{Kind: registry.OutputSuccess, Value: registry.JSON(`1`)}}

func TestAnEndIsNotSentAgainAfterItsCallerHasLeft(t *testing.T) {
	for done, want := range map[bool]error{true: nil, false: errSendAlone} {
		leaving, leave := context.WithCancel(t.Context())
		var settled atomic.Bool
		sessions := new(stamps)
		node := newFakeNode(t, func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
			switch request.(type) {
			case *pb.FinishProcessesRequest:
				if !settled.Load() {
					leave()
					<-ctx.Done()
				}
				return &pb.FinishProcessesResponse{}, registry.AnswerInfo{}, ctx.Err()
			case *pb.SettleWriteRequest:
				settled.Store(true)
				return &pb.SettleWriteResponse{Done: done}, registry.AnswerInfo{}, nil
			}
			return sessions.call(ctx, request)
		})
		c := mustDialSessions(t, []string{node.addr})
		err := c.sendEnds([]*sharedEnd{{item: smallEnd, caller: t.Context()}, {item: smallEnd, caller: leaving}})
		calls := []string{"OpenSession", "FinishProcesses", "SettleWrite"}
		if done {
			calls = append(calls, "FinishProcesses")
		}
		node.mu.Lock()
		if err != want || !slices.Equal(node.methods, calls) {
			t.Errorf("done is %v: the other caller gets %v after %v, want %v after %v", done, err, node.methods, want, calls)
		}
		node.mu.Unlock()
		leave()
	}
}

func TestAnEndGoesAloneIfSharingWouldHarmIt(t *testing.T) {
	addrs := []string{closedPort(t)}
	for name, err := range map[string]error{
		"with a header":     mustDialSessions(t, addrs).finish(metadata.AppendToOutgoingContext(t.Context(), "tenant", "a"), smallEnd),
		"with dial options": mustDialSessions(t, addrs, WithDialOptions(grpc.WithUserAgent("a"))).finish(t.Context(), smallEnd),
		"without sessions":  mustDial(t, addrs).finish(t.Context(), smallEnd),
	} {
		if err != errSendAlone {
			t.Errorf("%s: %v", name, err)
		}
	}
}
