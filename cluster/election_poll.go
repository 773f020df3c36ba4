package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/internal/core/retry"
)

// promise is a voter's support for one successor of a suspected leader. It keeps the votes from splitting.
type promise struct {
	candidate string
	// term is that of the suspected leader.
	term uint64
	ends time.Time
	// campaigned is set once this node has started the election. The promise then lasts for the whole term,
	// so that the node starts no second election and supports no rival while Raft acts on the first.
	campaigned bool
}

// pollWhileSuspecting polls the voters until this node campaigns or the suspicion ends.
func (c *crashWatch) pollWhileSuspecting(s suspicion) {
	var wait time.Duration
	for _, voter := range c.otherVoters(s.leader) {
		if string(voter.ID) < c.config.ID {
			wait += pollSpacing
		}
	}
	_, isVoter, _ := c.raft.member(c.config.ID)
	mayLead := isVoter && c.elections.catchUp.Load() == nil
	for delay := firstPollDelay; retry.Sleep(c.living, wait) && c.holds(s); delay = min(2*delay, maxPollDelay) {
		if mayLead && c.support(c.config.ID, s.term, false) {
			c.poll(s)
		}
		wait = delay
	}
}

// support promises this node's support to a candidate, unless another has it. The node gives up its own
// candidacy for a better one.
func (c *crashWatch) support(candidate string, term uint64, isBetter bool) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if given := c.promise; given.term == term {
		yields := given.candidate == c.config.ID && isBetter
		if given.campaigned || given.candidate != candidate && time.Now().Before(given.ends) && !yields {
			return false
		}
	}
	c.promise = promise{candidate: candidate, term: term, ends: time.Now().Add(c.config.Timing.LeaderLease)}
	return true
}

// roleIn reports whether this node has campaigned in a term, or granted another node's poll.
func (c *crashWatch) roleIn(term uint64) (campaigned, granted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.promise.term != term {
		return false, false
	}
	return c.promise.campaigned, c.promise.candidate != c.config.ID
}

// poll asks the voters whether they suspect the leader too, and starts the election if a majority supports
// this node. It gives up after half of a promise, which leaves the other half for the election.
func (c *crashWatch) poll(s suspicion) {
	ctx, cancel := context.WithTimeout(c.living, c.config.Timing.LeaderLease/2)
	defer cancel()
	voters, end := c.otherVoters(s.leader), c.raft.lastEntry()
	grants := make(chan bool, len(voters))
	for _, voter := range voters {
		go func() { grants <- c.ask(voter, s.term, end) }()
	}
	// With this node's own vote, these are a majority.
	missing := len(votersOf(c.raft.servers(), "")) / 2
	for pending := len(voters); missing > 0; pending-- {
		if pending < missing {
			return
		}
		select {
		case granted := <-grants:
			if granted {
				missing--
			}
		case <-ctx.Done():
			return
		}
	}
	select {
	case c.wonPolls <- s:
	case <-ctx.Done():
	}
}

// ask sends an ordinary pre-vote request, which changes no term.
func (c *crashWatch) ask(voter raft.Server, term uint64, end logEnd) (granted bool) {
	transport, ok := c.config.Transport.(raft.WithPreVote)
	if !ok {
		return false
	}
	request := raft.RequestPreVoteRequest{RPCHeader: c.header(), Term: term + 1, LastLogIndex: end.Index, LastLogTerm: end.Term}
	var response raft.RequestPreVoteResponse
	err := transport.RequestPreVote(voter.ID, voter.Address, &request, &response)
	// Raft's own grants name the next term, and promise nothing.
	return err == nil && response.Granted && response.Term == term
}

// grantPoll returns the response to a pre-vote request that this node supports because it suspects the
// leader. It returns nil for all other requests, so it denies nothing that Raft would grant.
func (c *crashWatch) grantPoll(request any) *raft.RequestPreVoteResponse {
	asked, ok := request.(*raft.RequestPreVoteRequest)
	s := c.elections.suspicion.Load()
	if !ok || s == nil {
		return nil
	}
	candidate := string(asked.ID)
	if _, isVoter, _ := c.raft.member(candidate); !isVoter || asked.Term != s.term+1 || !c.holds(*s) {
		return nil
	}
	theirs, own := logEnd{asked.LastLogTerm, asked.LastLogIndex}, c.raft.lastEntry()
	isBetter := theirs != own || candidate < c.config.ID
	if !theirs.reaches(own) || !c.support(candidate, s.term, isBetter) {
		return nil
	}
	return &raft.RequestPreVoteResponse{RPCHeader: c.header(), Term: s.term, Granted: true}
}

// campaign returns the request of a leadership transfer, with which Raft skips its own pre-vote. That request
// names no term and would depose any leader, so campaign returns nil if the won poll is out of date.
func (c *crashWatch) campaign(s suspicion) *raft.TimeoutNowRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	isCandidate := c.promise.term == s.term && c.promise.candidate == c.config.ID
	if !isCandidate || c.promise.campaigned || c.elections.heardTerm.Load() > s.term || !c.holds(s) {
		return nil
	}
	c.promise.campaigned = true
	c.logger.Warn("a majority has lost its connections to the leader; starting an election", "leader", s.leader, "term", s.term)
	return &raft.TimeoutNowRequest{RPCHeader: c.header()}
}
