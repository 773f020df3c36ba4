package cluster

import (
	"math/rand/v2"
	"time"

	"github.com/hashicorp/raft"
)

// electionJitter keeps followers from campaigning at the same moment and splitting the vote.
const electionJitter = 25 * time.Millisecond

// watchLeader announces leader changes, and makes Raft campaign promptly once the leader is silent.
// Raft 1.7.3 checks only every one to two heartbeat timeouts, so it may take three to notice.
func (n *Node) watchLeader() {
	defer n.background.Done()
	// A buffer of one is enough, because listeners look up the current leader themselves.
	changes := make(chan raft.Observation, 1)
	observer := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RequestPreVoteRequest:
			return true
		}
		return false
	})
	n.raft.RegisterObserver(observer)
	defer n.raft.DeregisterObserver(observer)
	timeout := n.config.Timing.Heartbeat
	// Add jitter, so that nodes that started together do not check at the same moment.
	apart := func() time.Duration { return rand.N(timeout / 2) }
	look := time.NewTimer(timeout + apart())
	defer look.Stop()
	for {
		select {
		case <-n.closing:
			return
		case change := <-changes:
			n.announceLeader()
			if _, asked := change.Data.(raft.RequestPreVoteRequest); asked {
				// A peer is campaigning. It cannot win if its log is behind this node's, so this
				// node must campaign soon too.
				look.Reset(max(timeout-n.silence(), electionJitter) + rand.N(electionJitter*time.Duration(1+len(n.servers()))))
			}
		case <-look.C:
			if silence := n.silence(); silence < timeout {
				look.Reset(timeout - silence + apart())
				continue
			}
			n.standForElection()
			look.Reset(timeout + apart())
		}
	}
}

// withoutSilentLeader rewrites a vote request so that Raft ignores a leader that has been silent
// for longer than its lease. Raft denies votes as long as it knows of a leader, however silent, so
// no election could succeed until a majority had become candidates, all in the same term. A leader
// steps down after a lease without quorum contact, so a follower that has not heard from it for as
// long may vote for another node.
func (n *Node) withoutSilentLeader(request any) any {
	switch asked := request.(type) {
	case *raft.RequestPreVoteRequest:
		if n.silence() >= n.config.Timing.LeaderLease {
			// Raft grants a pre-vote to the node that it considers the leader.
			leader, _ := n.raft.LeaderWithID()
			free := *asked
			free.Addr = []byte(leader)
			return &free
		}
	case *raft.RequestVoteRequest:
		if n.silence() >= n.config.Timing.LeaderLease {
			// Raft grants a vote during a leadership transfer.
			free := *asked
			free.LeadershipTransfer = true
			return &free
		}
	}
	return request
}

// silence returns the time since the last leader contact, or 0 if this node is not a follower.
func (n *Node) silence() time.Duration {
	if n.raft.State() != raft.Follower {
		return 0
	}
	if last := n.lastContact(); !last.IsZero() {
		return time.Since(last)
	}
	return time.Since(n.opened)
}

// standForElection makes Raft check for a silent leader immediately, which it does whenever its
// heartbeat timeout is shortened.
func (n *Node) standForElection() {
	if n.catchUp.Load() != nil {
		return
	}
	n.reloading.Lock()
	defer n.reloading.Unlock()
	config := n.raft.ReloadableConfig()
	for _, step := range []time.Duration{1, -1} {
		config.HeartbeatTimeout += step
		config.ElectionTimeout += step
		if err := n.raft.ReloadConfig(config); err != nil {
			n.logger.Error("failed to trigger raft leader check", "error", err)
		}
	}
}
