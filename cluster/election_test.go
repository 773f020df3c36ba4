package cluster

import (
	"testing"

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
