package client

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

func TestOtherCluster_EndsALease(t *testing.T) {
	other := refuse(registry.AnswerInfo{}, failure(registry.CodeOtherCluster))
	leaderless := func(_ context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		if _, isProbe := request.(*pb.DurabilityTierRequest); isProbe {
			return responseTo(request), registry.AnswerInfo{ClusterID: "own"}, nil
		}
		return nil, registry.AnswerInfo{ClusterID: "own"}, failure(registry.CodeNoLeader)
	}
	unknownToken := func(ctx context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
		if _, isProbe := request.(*pb.DurabilityTierRequest); isProbe {
			return other(ctx, request)
		}
		return nil, registry.AnswerInfo{}, failure(registry.CodeUnauthenticated)
	}
	expiredToken := refuse(registry.AnswerInfo{}, failure(registry.CodeUnauthenticated))
	for _, test := range []struct {
		name string
		// nodes has nil for a node that is down.
		nodes [3]answerFunc
		ends  bool
	}{
		{"AllAddresses", [3]answerFunc{other, other, other}, true},
		{"OneAddressWhileTheOthersAreDown", [3]answerFunc{nil, other, nil}, true},
		{"ThatDoesNotKnowTheToken", [3]answerFunc{unknownToken, unknownToken, unknownToken}, true},
		{"NotWhileAnOwnNodeResponds", [3]answerFunc{other, other, leaderless}, false},
		{"NotAfterTheTokenHasExpired", [3]answerFunc{other, expiredToken, nil}, false},
		{"NotWhileAllAreDown", [3]answerFunc{}, false},
	} {
		inSimulatedTime(t, test.name, func(t *testing.T, cluster *fakeCluster) {
			const ttl = 6 * time.Second
			c := cluster.dial(cluster.addrs(), WithLogger(nil))
			c.options.bootClock = func() time.Duration { return time.Duration(time.Now().UnixNano()) }
			lease, err := c.Claim(t.Context(), "p", LocalOwner(t.Name()), ttl)
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			for i, node := range cluster.members {
				cluster.with(func() { node.instead = test.nodes[i] })
				if test.nodes[i] == nil {
					node.server.Stop()
				}
			}
			<-lease.Lost()
			if err := lease.Err(); !errors.Is(err, ErrLeaseLost) || strings.Contains(err.Error(), "another cluster has replaced") != test.ends {
				t.Errorf("the handle ended with: %v", err)
			}
			if took := time.Since(began); simtime.Enabled && test.ends && took > ttl/3+200*time.Millisecond {
				t.Errorf("the handle ended after %v, which is not its next renewal", took)
			}
		})
	}
}
