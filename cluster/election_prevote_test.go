package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// preVoteCluster has three nodes with equal logs. Its followers cannot campaign, so the only
// pre-vote requests are those of the test.
type preVoteCluster struct {
	*testCluster
	first, voter, other *Node
	term, lastIndex     uint64
}

func newPreVoteCluster(t *testing.T) *preVoteCluster {
	c := &preVoteCluster{testCluster: newTestCluster(t, 3, func(config *Config) {
		noRecords(config)
		steady(config)
		config.Transport = &lossyTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport)}
	})}
	c.first = c.leader()
	followers := c.others(c.first)
	for _, follower := range followers {
		follower.config.Transport.(*lossyTransport).mute.Store(true)
	}
	c.voter, c.other = followers[0], followers[1]
	c.eventually("the voter has the whole log", func() bool { return c.voter.raft.LastIndex() == c.first.raft.LastIndex() })
	c.term, c.lastIndex = c.voter.raft.CurrentTerm(), c.voter.raft.LastIndex()
	return c
}

// carrier sends the test's requests in the name of any node, even a partitioned one.
func (c *preVoteCluster) carrier() *raft.NetworkTransport {
	return c.other.config.Transport.(*lossyTransport).NetworkTransport
}

func raftHeader(n *Node) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(n.config.ID), Addr: []byte(n.config.ID)}
}

// preVote sends a pre-vote request, and returns a channel that tells whether it was granted.
func (c *preVoteCluster) preVote(candidate, voter *Node) <-chan bool {
	granted := make(chan bool, 1)
	go func() {
		request := &raft.RequestPreVoteRequest{RPCHeader: raftHeader(candidate), Term: c.term + 1, LastLogIndex: c.lastIndex, LastLogTerm: c.term}
		var response raft.RequestPreVoteResponse
		if err := c.carrier().RequestPreVote(raft.ServerID(voter.config.ID), "", request, &response); err != nil {
			c.t.Error(err)
		}
		granted <- response.Granted
	}()
	return granted
}

// appendAfter sends the voter an empty append of the first leader, and returns a channel that tells
// whether it was accepted.
func (c *preVoteCluster) appendAfter(index uint64) <-chan bool {
	accepted := make(chan bool, 1)
	go func() {
		request := &raft.AppendEntriesRequest{RPCHeader: raftHeader(c.first), Term: c.term, PrevLogEntry: index, PrevLogTerm: c.term}
		var response raft.AppendEntriesResponse
		if err := c.carrier().AppendEntries(raft.ServerID(c.voter.config.ID), "", request, &response); err != nil {
			c.t.Error(err)
		}
		accepted <- response.Success
	}()
	return accepted
}

// pauseVoterAt blocks the voter's main loop at the first matching observation, until resume is closed.
func (c *preVoteCluster) pauseVoterAt(matches func(data any) bool) (isPaused func() bool, resume chan struct{}) {
	var paused atomic.Bool
	resume = make(chan struct{})
	pause := sync.OnceFunc(func() {
		paused.Store(true)
		select {
		case <-resume:
		case <-c.t.Context().Done():
		}
	})
	c.voter.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
		if matches(o.Data) {
			pause()
		}
		return false
	}))
	return paused.Load, resume
}

// A pre-vote request may arrive while Raft is still handling an append. Even a rejected append sets
// Raft's leader, but only an accepted one counts as contact.
func TestPreVote_DuringAnAppend(t *testing.T) {
	for _, test := range []struct {
		name                              string
		accepted, senderAsks, wantGranted bool
	}{
		{name: "rejected, and its sender asks", senderAsks: true, wantGranted: true},
		{name: "rejected, and another node asks", wantGranted: true},
		{name: "accepted, and its sender asks", accepted: true, senderAsks: true, wantGranted: true},
		{name: "accepted, and another node asks", accepted: true},
	} {
		simulateSubtest(t, test.name, func(t *testing.T) {
			c := newPreVoteCluster(t)
			previous, candidate := c.lastIndex+1, c.other
			if test.accepted {
				previous = c.lastIndex
			}
			if test.senderAsks {
				candidate = c.first
			}
			c.partition(c.first.config.ID)
			c.eventually("the voter gives up on the leader", func() bool { return c.voter.raft.State() == raft.Candidate })

			// The append ends the voter's candidacy before Raft records the leader.
			isPaused, resume := c.pauseVoterAt(func(data any) bool { return data == raft.Follower })
			accepted := c.appendAfter(previous)
			c.eventually("the voter is paused", isPaused)
			granted := c.preVote(candidate, c.voter)
			time.Sleep(50 * time.Millisecond) // no event signals that the request is queued for the main loop
			close(resume)
			if got := <-accepted; got != test.accepted {
				t.Errorf("append accepted = %v, want %v", got, test.accepted)
			}
			if got := <-granted; got != test.wantGranted {
				t.Errorf("pre-vote granted = %v, want %v", got, test.wantGranted)
			}
		})
	}
}

func TestPreVote_LeaderFallsSilentAfterTheRequestArrives(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newPreVoteCluster(t)
		isPaused, resume := c.pauseVoterAt(func(data any) bool {
			_, ok := data.(raft.RequestPreVoteRequest)
			return ok
		})
		granted := c.preVote(c.other, c.voter)
		c.eventually("the voter is paused", isPaused)
		c.partition(c.first.config.ID)
		c.eventually("the leader is silent", c.voter.elections.leaderIsSilent)
		close(resume)
		if !<-granted {
			t.Error("the pre-vote was denied")
		}
	})
}

// A leader hears from no other leader, but must not count that as silence.
func TestPreVote_LeaderDenies(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newPreVoteCluster(t)
		c.eventually("the leader has led for a lease", func() bool {
			return c.first.raft.sinceContact(c.first.raft.opened) > c.first.config.Timing.LeaderLease
		})
		if <-c.preVote(c.other, c.first) {
			t.Error("the leader granted a pre-vote")
		}
	})
}
