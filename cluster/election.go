package cluster

import (
	"bytes"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// electionJitter keeps followers from campaigning at the same moment and splitting the vote.
const electionJitter = 25 * time.Millisecond

// preVoteMark precedes the candidate's address in the pre-vote requests that Raft sees.
const preVoteMark = "pre-vote of "

// elections decides when this node campaigns, and which vote requests Raft sees.
type elections struct {
	*env
	raft *localRaft
	// catchUp is the entry that the log must reach before this node votes normally, or nil.
	catchUp atomic.Pointer[logEnd]
	// suspicion is set while the leader seems to have crashed.
	suspicion atomic.Pointer[suspicion]
	// heardTerm is the latest term of a request that Raft has been given, and may not have handled yet.
	heardTerm atomic.Uint64
	// promptedTerm is the last term in which a candidate has asked for a vote without waiting for a timeout.
	promptedTerm atomic.Uint64
	// prompt is the last election that this node was told to start, or nil.
	prompt atomic.Pointer[promptedElection]
}

// The causes of an election, as the log and the metrics name them.
const (
	causeTimeout           = "timeout"
	causeHandover          = "handover"
	causeClosedConnections = "closed_connections"
)

type promptedElection struct {
	term  uint64
	cause string
}

// prompted records why Raft is about to start an election without waiting for its timeout.
func (e *elections) prompted(cause string) {
	e.prompt.Store(&promptedElection{term: e.raft.CurrentTerm() + 1, cause: cause})
}

// causeOf returns why this node campaigned for a term.
func (e *elections) causeOf(term uint64) string {
	if prompt := e.prompt.Load(); prompt != nil && prompt.term == term {
		return prompt.cause
	}
	return causeTimeout
}

// note records what a peer's request means for elections, before Raft sees it.
func (e *elections) note(request any) {
	var term uint64
	switch asked := request.(type) {
	case *raft.AppendEntriesRequest:
		term = asked.Term
	case *raft.InstallSnapshotRequest:
		term = asked.Term
	case *raft.RequestVoteRequest:
		term = asked.Term
		if asked.LeadershipTransfer {
			e.promptedTerm.Store(term)
		}
	case *raft.TimeoutNowRequest:
		e.prompted(causeHandover)
	}
	for heard := e.heardTerm.Load(); heard < term; heard = e.heardTerm.Load() {
		e.heardTerm.CompareAndSwap(heard, term)
	}
}

// watchLeader announces leader changes, and makes Raft campaign promptly once the leader is silent.
// Raft checks only every one to two heartbeat timeouts, so it may take three to notice.
func (e *elections) watchLeader(announce func()) {
	// A buffer of one is enough, because listeners look up the current leader themselves.
	changes := make(chan raft.Observation, 1)
	observer := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
		switch o.Data.(type) {
		case raft.LeaderObservation, raft.RequestPreVoteRequest:
			return true
		}
		return false
	})
	e.raft.RegisterObserver(observer)
	defer e.raft.DeregisterObserver(observer)
	timeout := e.config.Timing.Heartbeat
	// Add jitter, so that nodes that started together do not check at the same moment.
	apart := func() time.Duration { return rand.N(timeout / 2) }
	look := time.NewTimer(timeout + apart())
	defer look.Stop()
	for {
		select {
		case <-e.closing:
			return
		case change := <-changes:
			announce()
			if _, asked := change.Data.(raft.RequestPreVoteRequest); asked {
				// A peer is campaigning. It cannot win if its log is behind this node's, so this
				// node must campaign soon too.
				look.Reset(max(timeout-e.raft.silence(), electionJitter) + rand.N(electionJitter*time.Duration(1+len(e.raft.servers()))))
			}
		case <-look.C:
			if silence := e.raft.silence(); silence < timeout {
				look.Reset(timeout - silence + apart())
				continue
			}
			e.standForElection()
			look.Reset(timeout + apart())
		}
	}
}

// withoutSilentLeader rewrites a vote request so that Raft ignores a leader that has been silent
// for longer than its lease. Raft denies votes as long as it knows of a leader, however silent, so
// no election could succeed until a majority had become candidates, all in the same term. A leader
// steps down after a lease without quorum contact, so a follower that has not heard from it for as
// long may vote for another node.
func (e *elections) withoutSilentLeader(request any) any {
	switch asked := request.(type) {
	case *raft.RequestPreVoteRequest:
		// An append that Raft is still handling may change the leader, so every request is marked,
		// and DecodePeer decides later.
		marked := *asked
		marked.Addr = append([]byte(preVoteMark), asked.Addr...)
		return &marked
	case *raft.RequestVoteRequest:
		// A node that suspects its leader may have granted this candidate's pre-vote as a poll.
		if e.leaderIsSilent() || e.suspicion.Load() != nil {
			// Raft grants a vote during a leadership transfer, whoever the leader is by then.
			free := *asked
			free.LeadershipTransfer = true
			return &free
		}
	}
	return request
}

// DecodePeer implements [raft.Transport]. For a marked pre-vote request, it returns the leader's
// address if the leader is silent, because Raft denies every other candidate. Raft's log messages
// then name the leader as the candidate.
//
// Raft neither stores nor sends the marked address. It calls DecodePeer in its main loop,
// where the leader cannot change before the comparison.
func (w *watchedTransport) DecodePeer(encoded []byte) raft.ServerAddress {
	encoded, isPreVote := bytes.CutPrefix(encoded, []byte(preVoteMark))
	if isPreVote && w.elections.leaderIsSilent() {
		if leader, _ := w.raft.LeaderWithID(); leader != "" {
			return leader
		}
	}
	return w.Transport.DecodePeer(encoded)
}

// leaderIsSilent also applies to a candidate: the target of a leadership transfer stays one when it hears
// from another node that has won the same term.
func (e *elections) leaderIsSilent() bool {
	return e.raft.State() != raft.Leader && e.raft.sinceContact(e.raft.opened) >= e.config.Timing.LeaderLease
}

// standForElection makes Raft check for a silent leader immediately, which it does whenever its
// heartbeat timeout is shortened.
func (e *elections) standForElection() {
	if e.catchUp.Load() != nil {
		return
	}
	for _, step := range []time.Duration{1, -1} {
		err := e.raft.reload(func(c *raft.ReloadableConfig) {
			c.HeartbeatTimeout += step
			c.ElectionTimeout += step
		})
		if err != nil {
			e.logger.Error("failed to trigger raft leader check", "error", err)
		}
	}
}
