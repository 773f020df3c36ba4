package cluster

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// TestElection_VoteIsGrantedWhenLeaderIsSilent has one of five nodes stand for election,
// and the others wait for their leader for ever.
func TestElection_VoteIsGrantedWhenLeaderIsSilent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 5, func(config *Config) {
			noRecords(config)
			if config.ID != "n1" {
				config.Timing.Heartbeat, config.Timing.Election = patience, patience
			}
		})
		first, leader := c.node("n1"), c.leader()
		for leader == first {
			if _, err := first.HandOver(t.Context()); err != nil {
				t.Log(err)
			}
			leader = c.leader()
		}
		mustRegister(t, leader, "p")
		c.eventually("n1 has it", func() bool { return first.replica.applied.Load() >= leader.replica.applied.Load() })
		leadership, other := leader.leader.leadership.Load(), c.others(leader)[1]
		asked := make(chan raft.Observation, 1)
		other.raft.RegisterObserver(raft.NewObserver(asked, false, func(o *raft.Observation) bool {
			_, ok := o.Data.(raft.RequestPreVoteRequest)
			return ok
		}))

		// Only n1 does not hear the leader.
		c.network.connect("n1", leader.config.ID, false)
		for range 3 {
			<-asked
		}
		if leader.leader.leadership.Load() != leadership {
			t.Fatal("a leader that the others hear was replaced")
		}
		c.partition(leader.config.ID)
		c.eventually("n1 leads", func() bool { return first.leader.isServing() })
	})
}

// The target of a leadership transfer stays a candidate when another node wins the same term, although it
// accepts that node as the leader. If the candidate is behind, only its vote can replace that leader.
func TestElection_CandidateVotesWhenLeaderIsSilent(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			noRecords(config) // a further entry would leave the second node behind, and unable to win
			config.Transport = &lossyTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport)}
			config.Timing.Heartbeat, config.Timing.Election = 2*time.Second, 2*time.Second
		})
		transport := func(n *Node) *lossyTransport { return n.config.Transport.(*lossyTransport) }
		first := c.leader()
		candidate, second := c.others(first)[0], c.others(first)[1]
		transport(candidate).mute.Store(true)
		transport(second).heartbeatsTo.Store(&candidate.config.ID)
		c.eventually("the second leader has the whole log", func() bool { return second.raft.LastIndex() == first.raft.LastIndex() })
		for _, target := range []*Node{candidate, second} {
			id := target.config.ID
			request := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
			if err := transport(first).TimeoutNow(raft.ServerID(id), raft.ServerAddress(id), request, new(raft.TimeoutNowResponse)); err != nil {
				t.Fatal(err)
			}
		}
		c.eventually("the candidate knows the second leader", func() bool {
			leader, _, _ := candidate.Leader()
			return leader == second.config.ID && second.leader.isServing()
		})
		c.partition(second.config.ID)
		if state := candidate.raft.State(); state != raft.Candidate {
			t.Fatalf("the target of the transfer is a %v, want a candidate", state)
		}
		transport(first).mute.Store(true)
		c.eventually("the candidate no longer names the second leader", func() bool {
			leader, _, _ := candidate.Leader()
			return leader == ""
		})
		transport(first).mute.Store(false)
		transport(candidate).mute.Store(false)
		term := second.raft.CurrentTerm()
		c.eventually("the first leader is elected again", func() bool { return first.leader.isServing() && first.raft.CurrentTerm() > term })
	})
}
