package client

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
	"github.com/holdfast-registry/holdfast/transport/pb"
)

// awaitMembers waits until a client has learned the present members.
func awaitMembers(t *testing.T, cluster *fakeCluster, c *Client) {
	t.Helper()
	var want uint32
	cluster.with(func() { want = cluster.hash() })
	awaitMembersHash(t, c, want)
}

func awaitMembersHash(t *testing.T, c *Client, want uint32) {
	t.Helper()
	for began := time.Now(); c.targets.membersHash.Load() != want; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("the client has not learned the members")
		}
	}
}

func TestMembers_WholeClusterIsReplaced(t *testing.T) {
	// The first leader goes last, so no response ever names a new node as the leader.
	replaceAll := func(cluster *fakeCluster, learn func()) {
		for _, old := range slices.Backward(slices.Clone(cluster.members)) {
			added := cluster.add()
			learn()
			cluster.remove(old)
			if old.id == "n1" {
				cluster.elect(added)
			}
		}
	}
	inSimulatedTime(t, "Calls", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		replaceAll(cluster, func() {
			mustCall(t, c, writeCall)
			awaitMembers(t, cluster, c)
		})
		mustEndWithin(t, time.Second, func() error { return writeCall(t.Context(), c) })
		mustEndWithin(t, time.Second, func() error { return readCall(registry.WithReadLevel(t.Context(), registry.Stale), c) })
	})
	inSimulatedTime(t, "OnlyAWatch", func(t *testing.T, cluster *fakeCluster) {
		cluster.busy = true
		c := mustDial(t, cluster.addrs())
		watch, watched := c.WatchChanges(registry.ChangeCursor{}), make(chan error, 1)
		go func() { watched <- awaitTerm(t, watch, 2) }()
		replaceAll(cluster, func() { awaitMembers(t, cluster, c) })
		mustEndWithin(t, time.Second, func() error { return <-watched })
	})
	inSimulatedTime(t, "AnotherClusterTakesTheAddresses", func(t *testing.T, cluster *fakeCluster) {
		given := cluster.members[0]
		c := cluster.dial([]string{given.addr}, WithLogger(nil))
		cluster.with(func() { given.instead = refuse(registry.AnswerInfo{}, failure(registry.CodeOtherCluster)) })
		cluster.elect(cluster.members[1])
		mustCall(t, c, writeCall)
	})
}

func TestMembers_LearnedAddresses(t *testing.T) {
	inSimulatedTime(t, "NeverDelayAGivenOne", func(t *testing.T, cluster *fakeCluster) {
		given := cluster.members[0]
		cluster.with(func() { cluster.members[1].frozen, cluster.members[2].frozen = true, true })
		c := cluster.dial([]string{given.addr}, WithoutSessions())
		cluster.with(func() { given.instead = refuseFirst(3, failure(registry.CodeNoLeader)) })
		mustEndWithin(t, 200*time.Millisecond, func() error { return writeCall(t.Context(), c) })
	})
	inSimulatedTime(t, "OfAnotherClusterGetNoCall", func(t *testing.T, cluster *fakeCluster) {
		given, reused := cluster.members[0], cluster.members[1:]
		c := cluster.dial([]string{given.addr}, WithRetryTimeout(time.Second))
		cluster.with(func() {
			reused[0].instead = refuse(registry.AnswerInfo{}, failure(registry.CodeOtherCluster))
			reused[1].instead = refuse(registry.AnswerInfo{}, failure(registry.CodeUnauthenticated))
		})
		given.server.Stop()
		mustBe(t, readCall(t.Context(), c), registry.CodeNoLeader)
		mustHave(t, []*fakeNode{reused[0].fakeNode, reused[1].fakeNode}, 0, 0)
	})
	inSimulatedTime(t, "ServeTheOneGivenNodesReadsOnlyOnceItIsGone", func(t *testing.T, cluster *fakeCluster) {
		given, stale := cluster.members[0], registry.WithReadLevel(t.Context(), registry.Stale)
		c := cluster.dial([]string{given.addr}, WithoutSessions(), WithRetryTimeout(3*time.Second))
		cluster.with(func() { given.instead = refuse(registry.AnswerInfo{}, failure(registry.CodeNoLeader)) })
		cluster.elect(cluster.members[1])
		mustCall(t, c, readCall)
		mustBe(t, readCall(stale, c), registry.CodeNoLeader)

		cluster.remove(given)
		mustSucceed(t, readCall(stale, c))
		mustBe(t, c.TakeSnapshot(t.Context()), registry.CodeNoLeader)
	})
	inSimulatedTime(t, "ThatAreDownDoNotHideAnotherCluster", func(t *testing.T, cluster *fakeCluster) {
		given := cluster.members[0]
		c := cluster.dial([]string{given.addr}, WithoutSessions(), WithLogger(nil))
		cluster.with(func() { given.instead = refuse(registry.AnswerInfo{}, failure(registry.CodeNoLeader)) })
		cluster.elect(cluster.members[1])
		mustCall(t, c, readCall)
		cluster.members[1].server.Stop()
		cluster.members[2].server.Stop()
		for c.targets.hasFallback() {
			time.Sleep(time.Millisecond)
		}
		cluster.with(func() { given.instead = refuse(registry.AnswerInfo{}, failure(registry.CodeOtherCluster)) })
		mustBe(t, readCall(t.Context(), c), registry.CodeOtherCluster)
	})
	inSimulatedTime(t, "OfFormerMembersAreClosed", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs()[:1])
		before := c.targets.known()
		gone := cluster.members[2]
		cluster.remove(gone)
		mustCall(t, c, writeCall)
		awaitMembers(t, cluster, c)
		if after := c.targets.known(); len(before) != 3 || len(after) != 2 {
			t.Errorf("%d endpoints became %d", len(before), len(after))
		}
	})
}

func TestMembers_RejectedProbeIsNotRepeated(t *testing.T) {
	sockettest.RunSimulated(t, "Gateway", func(t *testing.T) {
		node := newFakeNode(t, func(_ context.Context, request proto.Message) (proto.Message, registry.AnswerInfo, error) {
			if _, isProbe := request.(*pb.DurabilityTierRequest); isProbe {
				return nil, registry.AnswerInfo{}, status.Error(codes.PermissionDenied, "not on the list")
			}
			return responseTo(request), registry.AnswerInfo{LeaderID: "n1", MembersHash: 7}, nil
		})
		c := mustDial(t, []string{node.addr})
		mustCall(t, c, writeCall)
		awaitMembersHash(t, c, 7)
		for range 10 {
			mustCall(t, c, writeCall)
		}
		if n := node.probes(); n != 1 {
			t.Errorf("%d probes, want 1", n)
		}
	})
}
