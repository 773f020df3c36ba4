package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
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

// A pre-vote request may arrive while Raft is still handling an append. Every append tells Raft of a
// leader, but only an accepted one counts as contact.
func TestElection_PreVoteBehindAnAppend(t *testing.T) {
	for _, test := range []struct {
		name                              string
		accepted, leaderAsks, wantGranted bool
	}{
		{name: "rejected, and its sender asks", leaderAsks: true, wantGranted: true},
		{name: "rejected, and another node asks", wantGranted: true},
		{name: "accepted, and its sender asks", accepted: true, leaderAsks: true, wantGranted: true},
		{name: "accepted, and another node asks", accepted: true},
	} {
		simulateSubtest(t, test.name, func(t *testing.T) {
			c := newTestCluster(t, 3, func(config *Config) {
				noRecords(config)
				config.Transport = &lossyTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport)}
			})
			transport := func(n *Node) *lossyTransport { return n.config.Transport.(*lossyTransport) }
			leader := c.leader()
			voter, other := c.others(leader)[0], c.others(leader)[1]
			c.eventually("the voter has the whole log", func() bool { return voter.raft.LastIndex() == leader.raft.LastIndex() })
			transport(voter).mute.Store(true)
			transport(other).mute.Store(true)
			c.partition(leader.config.ID)
			c.eventually("the voter gives up on the leader", func() bool { return voter.raft.State() == raft.Candidate })

			// Raft's main loop runs the filter when the append ends the candidacy, before it records the leader.
			resume := make(chan struct{})
			voter.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
				if o.Data == raft.Follower {
					<-resume
				}
				return false
			}))
			header := func(n *Node) raft.RPCHeader {
				return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.config.ID), Addr: []byte(n.config.ID)}
			}
			term, last := voter.raft.CurrentTerm(), voter.raft.LastIndex()
			delayed := &raft.AppendEntriesRequest{RPCHeader: header(leader), Term: term, PrevLogEntry: last, PrevLogTerm: term}
			if !test.accepted {
				delayed.PrevLogEntry++
			}
			request := &raft.RequestPreVoteRequest{RPCHeader: header(other), Term: term + 1, LastLogIndex: last, LastLogTerm: term}
			if test.leaderAsks {
				request.RPCHeader = header(leader)
			}

			// The leader is partitioned, so the other node carries both requests.
			carrier, id := transport(other).NetworkTransport, voter.config.ID
			var appended raft.AppendEntriesResponse
			var vote raft.RequestPreVoteResponse
			errs := make(chan error, 2)
			go func() { errs <- carrier.AppendEntries(raft.ServerID(id), raft.ServerAddress(id), delayed, &appended) }()
			synctest.Wait()
			go func() { errs <- carrier.RequestPreVote(raft.ServerID(id), raft.ServerAddress(id), request, &vote) }()
			synctest.Wait()
			close(resume)
			if err := errors.Join(<-errs, <-errs); err != nil {
				t.Fatal(err)
			}
			if appended.Success != test.accepted {
				t.Fatalf("append accepted = %v, want %v", appended.Success, test.accepted)
			}
			if vote.Granted != test.wantGranted {
				t.Errorf("pre-vote granted = %v, want %v", vote.Granted, test.wantGranted)
			}
		})
	}
}
