package nodetest

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster"
	"github.com/holdfast-registry/holdfast/internal/app/node"
)

// noElections turns off the timers that make a leader step down and a follower campaign.
var noElections = cluster.Timing{Heartbeat: time.Hour, Election: time.Hour, LeaderLease: time.Hour}

// StartWithFixedLeader is like [Start], but the only election is the one that it calls, so no stall
// of the machine changes the leader. It is for tests that call the leader or a follower directly. A
// test that needs a failover, or a node that notices the loss of its quorum, must use [Start].
func StartWithFixedLeader(t testing.TB, n int, change func(*node.Config)) *Cluster {
	t.Helper()
	if n == 1 {
		return Start(t, n, change)
	}
	transports := make(map[string]raft.Transport)
	c := New(t, n, func(config *node.Config) {
		config.Timing = noElections
		config.NoHandover = true
		config.WrapTransport = func(transport *raft.NetworkTransport) raft.Transport {
			transports[config.ID] = transport
			return transport
		}
		if change != nil {
			change(config)
		}
	})
	leader := rand.N(n)
	t.Logf("the leader is %s", c.Peers[leader].ID)
	c.callElection = func() { c.elect(leader, transports) }
	c.StartAll()
	return c
}

// elect makes a node campaign as in a leadership transfer, and waits until all nodes are ready.
func (c *Cluster) elect(leader int, transports map[string]raft.Transport) {
	c.T.Helper()
	candidate := c.Peers[leader]
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}
	// The candidate asks for each vote only once. A request for term 0 tests the link, and has no effect.
	for _, voter := range c.Peers {
		if voter == candidate {
			continue
		}
		Eventually(c.T, voter.ID+" can vote", func() error {
			return transports[candidate.ID].RequestVote(raft.ServerID(voter.ID), raft.ServerAddress(voter.Addr),
				&raft.RequestVoteRequest{RPCHeader: header}, new(raft.RequestVoteResponse))
		})
	}
	sender := c.Peers[(leader+1)%len(c.Peers)]
	Eventually(c.T, candidate.ID+" campaigns", func() error {
		return transports[sender.ID].TimeoutNow(raft.ServerID(candidate.ID), raft.ServerAddress(candidate.Addr),
			&raft.TimeoutNowRequest{RPCHeader: header}, new(raft.TimeoutNowResponse))
	})
	ctx, cancel := context.WithTimeout(c.T.Context(), Patience)
	defer cancel()
	for _, n := range c.Nodes {
		if err := n.AwaitFormat(ctx); err != nil {
			c.T.Fatal(err)
		}
	}
}
