package raftfix

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// noticeDelay is how long the leader waits for another entry, which would carry the commit index at
// no extra cost.
const noticeDelay = time.Millisecond

// CommitNotifier tells followers that the last entry is committed. Raft does so only with the next
// entry or after its commit timeout, which would delay every client that watches a process through
// a follower. It is safe for concurrent use.
//
// A notice is an AppendEntries request that Raft itself could have sent: it has no entries, follows
// the last entry that the follower acknowledged in this term, and names that entry as the commit
// index. It is therefore harmless if it is late, duplicated or lost.
type CommitNotifier struct {
	transport raft.Transport
	// position returns the commit index, and the term and last index as read after it.
	position func() (commit, term, last uint64)

	mu      sync.Mutex
	pending map[raft.ServerID]commitNotice
	timer   *time.Timer
	// notified is the last entry for which notices are due.
	notified uint64
}

type commitNotice struct {
	target  raft.ServerAddress
	request raft.AppendEntriesRequest
}

// NewCommitNotifier returns a notifier that sends over transport. position must read the commit
// index before the term and the last log index.
func NewCommitNotifier(transport raft.Transport, position func() (commit, term, last uint64)) *CommitNotifier {
	return &CommitNotifier{transport: transport, position: position, pending: make(map[raft.ServerID]commitNotice)}
}

// Acknowledged prepares a notice for a follower that has just stored the entries in sent.
func (c *CommitNotifier) Acknowledged(id raft.ServerID, target raft.ServerAddress, sent *raft.AppendEntriesRequest) {
	last, request := sent.Entries[len(sent.Entries)-1], *sent
	request.Entries, request.PrevLogEntry, request.PrevLogTerm, request.LeaderCommitIndex = nil, last.Index, last.Term, last.Index
	c.mu.Lock()
	c.pending[id] = commitNotice{target, request}
	slower := c.notified == last.Index // the majority acknowledged first
	c.mu.Unlock()
	if slower {
		c.send()
	}
}

// Committed is called when an entry has been committed and no other write is queued. It sends the
// notices immediately if urgent is set, and otherwise after a short delay.
func (c *CommitNotifier) Committed(urgent bool) {
	if urgent {
		c.send()
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.timer == nil {
		c.timer = time.AfterFunc(noticeDelay, c.send)
	}
	c.timer.Reset(noticeDelay)
}

func (c *CommitNotifier) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	commit, term, last := c.position()
	if commit != last {
		return
	}
	c.notified = commit
	for id, notice := range c.pending {
		// In a later term, a different entry may be committed at the same index.
		if notice.request.Term == term && notice.request.PrevLogEntry == commit {
			delete(c.pending, id)
			// Raft detects an unreachable follower through its own requests.
			go func() {
				_ = c.transport.AppendEntries(id, notice.target, &notice.request, new(raft.AppendEntriesResponse))
			}()
		}
	}
}
