package client

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/holdfast-registry/holdfast/internal/testkit/simtime"
	"github.com/holdfast-registry/holdfast/internal/testkit/sockettest"
	"github.com/holdfast-registry/holdfast/registry"
)

func pollCall(ctx context.Context, c *Client) error {
	_, err := c.ClaimNext(ctx, registry.ClaimNextRequest{Owner: LocalOwner("w"), TTLMs: 30_000, Limit: 1, WaitMs: 60_000})
	return err
}

// unsentDeadline hides a deadline from the fake node, whose gRPC server would respond at that time even while
// the node is frozen.
type unsentDeadline struct{ context.Context }

func (unsentDeadline) Deadline() (time.Time, bool) { return time.Time{}, false }

func TestSilentNode_IsLeft(t *testing.T) {
	for name, unidentified := range map[string]bool{"Write": false, "WriteToUnidentifiedNodes": true} {
		inSimulatedTime(t, name, func(t *testing.T, cluster *fakeCluster) {
			cluster.unidentified = unidentified
			nodes := cluster.members
			c := cluster.dial(cluster.addrs())
			cluster.depose(nodes[2])
			mustEndWithin(t, 1500*time.Millisecond, func() error { return writeCall(t.Context(), c) })
			cluster.with(func() {
				repeats := slices.Concat(nodes[1].requestIDs, nodes[2].requestIDs)
				if !slices.Equal(nodes[0].requestIDs, []uint64{1, 2}) || !slices.Equal(repeats, []uint64{2}) {
					t.Errorf("the old leader got the request IDs %v, and the others %v", nodes[0].requestIDs, repeats)
				}
			})
			mustEndWithin(t, 100*time.Millisecond, func() error { return writeCall(t.Context(), c) })
		})
	}
	for name, options := range map[string][]Option{"ShortDeadlines": nil, "ShortDeadlinesWithoutSessions": {WithoutSessions()}} {
		inSimulatedTime(t, name, func(t *testing.T, cluster *fakeCluster) {
			c := cluster.dial(cluster.addrs(), options...)
			cluster.depose(cluster.members[2])
			mustEndWithin(t, 1500*time.Millisecond, func() (err error) {
				for range 10 {
					ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
					err = writeCall(unsentDeadline{ctx}, c)
					cancel()
				}
				return err
			})
		})
	}
	inSimulatedTime(t, "EarlyCancellations", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		cluster.depose(cluster.members[2])
		mustEndWithin(t, 1500*time.Millisecond, func() (err error) {
			for range 10 {
				ctx, cancel := context.WithCancel(t.Context())
				timer := time.AfterFunc(200*time.Millisecond, cancel)
				err = writeCall(ctx, c)
				timer.Stop()
				cancel()
			}
			return err
		})
	})
	inSimulatedTime(t, "LongPoll", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		time.AfterFunc(3100*time.Millisecond, func() { cluster.depose(cluster.members[1]) })
		mustEndWithin(t, 7*time.Second, func() error { return pollCall(t.Context(), c) })
	})
	// After all nodes have moved, the same one may lead again, while its old connection is dead.
	inSimulatedTime(t, "FirstCallToALeaderThatIsElectedAgain", func(t *testing.T, cluster *fakeCluster) {
		leader := cluster.members[0]
		c := cluster.dial([]string{cluster.members[1].addr, leader.addr}, WithoutSessions())
		awaitLeader(t, c, leader.addr)
		cluster.depose(leader)
		inSession := registry.WithSession(t.Context(), registry.SessionStamp{ID: "session", Sequence: 1, Floor: 1})
		mustEndWithin(t, 4*time.Second, func() error { return pollCall(inSession, c) })
	})
	inSimulatedTime(t, "LongPollTwice", func(t *testing.T, cluster *fakeCluster) {
		cluster.idleTerms = 1
		c := cluster.dial(cluster.addrs())
		second, third := cluster.members[1], cluster.members[2]
		cluster.with(func() { third.ignoresProbes = true }) // so that the poll moves to the second
		cluster.depose(second)
		time.AfterFunc(5*time.Second, func() {
			cluster.with(func() { third.ignoresProbes = false })
			cluster.depose(third)
		})
		mustEndWithin(t, 10*time.Second, func() error { return pollCall(t.Context(), c) })
	})
	inSimulatedTime(t, "LongPollThatIsRepeatedOnTheFrozenLeader", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		cluster.with(func() {
			cluster.leader.instead = func(context.Context, proto.Message) (proto.Message, registry.AnswerInfo, error) {
				cluster.with(func() { cluster.leader.instead, cluster.leader.frozen = nil, true })
				cluster.elect(cluster.members[1])
				return nil, registry.AnswerInfo{}, failure(registry.CodeOutcomeUnknown)
			}
		})
		mustEndWithin(t, 1500*time.Millisecond, func() error { return pollCall(t.Context(), c) })
	})
	inSimulatedTime(t, "WatchOnTheLeader", func(t *testing.T, cluster *fakeCluster) {
		watch := cluster.dial(cluster.addrs()).WatchChanges(registry.ChangeCursor{})
		mustEndWithin(t, time.Second, func() error { return awaitTerm(t, watch, 1) })
		cluster.depose(cluster.members[1])
		mustEndWithin(t, 4*time.Second, func() error { return awaitTerm(t, watch, 2) })
	})
	inSimulatedTime(t, "WatchOnACutOffNodeThatSendsHeartbeats", func(t *testing.T, cluster *fakeCluster) {
		watch := cluster.dial(cluster.addrs()).WatchChanges(registry.ChangeCursor{})
		mustEndWithin(t, time.Second, func() error { return awaitTerm(t, watch, 1) })
		cluster.with(func() { cluster.leader.cutOff = true })
		cluster.elect(cluster.members[1])
		mustEndWithin(t, 4*time.Second, func() error { return awaitTerm(t, watch, 2) })
	})
	inSimulatedTime(t, "FrozenFollower", func(t *testing.T, cluster *fakeCluster) {
		cluster.elect(cluster.members[2])
		c := cluster.dial(cluster.addrs())
		cluster.with(func() { cluster.members[0].frozen = true })
		mustEndWithin(t, 1500*time.Millisecond, func() error { return readCall(registry.WithReadLevel(t.Context(), registry.Stale), c) })
	})
	inSimulatedTime(t, "OnlyAddressIsTheLeader", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs()[:1])
		cluster.depose(cluster.members[1])
		mustEndWithin(t, 1500*time.Millisecond, func() error { return writeCall(t.Context(), c) })
	})
	inSimulatedTime(t, "BehindALoadBalancer", func(t *testing.T, cluster *fakeCluster) {
		const balancer = "127.0.0.1:1" // the dialer takes its place
		backends := []string{cluster.members[0].addr, cluster.members[0].addr, cluster.members[1].addr}
		var connections atomic.Int32
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			if addr != balancer {
				return nil, net.ErrClosed
			}
			return sockettest.Dialer(t)(ctx, backends[min(connections.Add(1), 3)-1])
		}
		c := cluster.dial([]string{balancer}, WithDialOptions(grpc.WithContextDialer(dial)))
		cluster.depose(cluster.members[1])
		mustEndWithin(t, 2*time.Second, func() error { return writeCall(t.Context(), c) })
		mustEndWithin(t, 100*time.Millisecond, func() error { return writeCall(t.Context(), c) })
	})
}

func TestSilentNode_IsWaitedFor(t *testing.T) {
	const slow = 3 * time.Second
	mustWait := func(t *testing.T, cluster *fakeCluster, c *Client) {
		t.Helper()
		mustCall(t, c, writeCall)
		cluster.with(func() {
			if repeats := slices.Concat(cluster.members[1].requestIDs, cluster.members[2].requestIDs); len(repeats) > 0 || len(cluster.members[0].requestIDs) != 2 {
				t.Errorf("the first leader got %v, and the others %v", cluster.members[0].requestIDs, repeats)
			}
		})
	}
	inSimulatedTime(t, "InAHandover", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		cluster.with(func() { cluster.leader.delay = slow })
		time.AfterFunc(100*time.Millisecond, func() { cluster.elect(cluster.members[1]) })
		mustWait(t, cluster, c)
	})
	// ignoreProbes makes the first leader silent, but lets it respond to the write in the end.
	ignoreProbes := func(cluster *fakeCluster) {
		cluster.with(func() { cluster.leader.delay, cluster.leader.ignoresProbes = slow, true })
	}
	for name, unidentified := range map[string]bool{"WhileItLeads": false, "WhileAnUnidentifiedNodeLeads": true} {
		inSimulatedTime(t, name, func(t *testing.T, cluster *fakeCluster) {
			cluster.unidentified = unidentified
			c := cluster.dial(cluster.addrs())
			ignoreProbes(cluster)
			mustWait(t, cluster, c)
		})
	}
	for name, option := range map[string]Option{"WithoutSessions": WithoutSessions(), "WithoutRetries": WithRetryTimeout(0), "AfterTheRetryTimeout": WithRetryTimeout(time.Second / 2)} {
		inSimulatedTime(t, name, func(t *testing.T, cluster *fakeCluster) {
			c := cluster.dial(cluster.addrs(), option)
			ignoreProbes(cluster)
			time.AfterFunc(time.Second, func() { cluster.elect(cluster.members[1]) })
			// A read makes the client notice the silent node.
			time.AfterFunc(200*time.Millisecond, func() { _ = readCall(t.Context(), c) })
			mustWait(t, cluster, c)
		})
	}
}

// slowLink carries 200 kB a second in the direction of a test's large message.
type slowLink struct {
	net.Conn
	upload bool
}

func (l slowLink) Read(p []byte) (int, error) {
	n, err := l.Conn.Read(p[:min(len(p), 4096)])
	if !l.upload {
		time.Sleep(time.Duration(n) * 5 * time.Microsecond)
	}
	return n, err
}

func (l slowLink) Write(p []byte) (int, error) {
	if l.upload {
		time.Sleep(time.Duration(len(p)) * 5 * time.Microsecond)
	}
	return l.Conn.Write(p)
}

// On a slow link, a probe waits behind the bytes of a large message.
func TestSilentNode_SlowLinkToAFollower(t *testing.T) {
	large := strings.Repeat("x", 600_000)
	for name, upload := range map[string]bool{"Upload": true, "Download": false} {
		inSimulatedTime(t, name, func(t *testing.T, cluster *fakeCluster) {
			follower := cluster.members[1]
			dial := func(ctx context.Context, addr string) (net.Conn, error) {
				if addr != follower.addr {
					return nil, net.ErrClosed
				}
				conn, err := sockettest.Dialer(t)(ctx, addr)
				return slowLink{conn, upload}, err
			}
			c := cluster.dial([]string{follower.addr}, WithDialOptions(grpc.WithContextDialer(dial)))
			id, limit := "p", 3200*time.Millisecond
			if upload {
				id, limit = large, 4500*time.Millisecond // it starts over once
			} else {
				cluster.with(func() { follower.recordID = large })
			}
			mustEndWithin(t, limit, func() error {
				_, err := c.GetProcess(t.Context(), id)
				return err
			})
		})
	}
}

func TestSilentNode_HealthyClusterGetsFewProbes(t *testing.T) {
	if !simtime.Enabled {
		return // in real time, a stall of the machine causes probes
	}
	inSimulatedTime(t, "Busy", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		for range 100 {
			mustCall(t, c, writeCall)
			time.Sleep(time.Second)
		}
		if n := cluster.probes(); n != 1 {
			t.Errorf("%d probes, want only the one for the members", n)
		}
	})
	inSimulatedTime(t, "ManyLongPolls", func(t *testing.T, cluster *fakeCluster) {
		c := cluster.dial(cluster.addrs())
		var polls sync.WaitGroup
		for range 50 {
			polls.Go(func() { _ = pollCall(t.Context(), c) })
			time.Sleep(10 * time.Millisecond)
		}
		polls.Wait()
		if n := cluster.probes(); n < 19 || n > 21 {
			t.Errorf("%d probes in a minute, want one every three seconds", n)
		}
	})
}
