package cluster

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/registry"
)

// noticeDelay is how long a leader waits for a next entry, which would tell of the commit for free.
const noticeDelay = time.Millisecond

// commitNotices tells followers that the last entry is committed. Raft does so with its next entry,
// or after its commit timeout, and all who watch a process through a follower would wait as long.
//
// A notice is an AppendEntries that raft itself could have sent: without entries, behind the last
// one that the follower has acknowledged in this term, and with this entry as the commit index. So
// it does no harm if it comes late, twice or never.
type commitNotices struct {
	transport raft.Transport
	// position returns the commit index, and the term and the last index at a later moment.
	position func() (commit, term, last uint64)

	mu      sync.Mutex
	pending map[raft.ServerID]commitNotice
	timer   *time.Timer
	// told is the last entry whose notices are due.
	told uint64
}

type commitNotice struct {
	target  raft.ServerAddress
	request raft.AppendEntriesRequest
}

func newCommitNotices(transport raft.Transport, position func() (commit, term, last uint64)) *commitNotices {
	return &commitNotices{transport: transport, position: position, pending: make(map[raft.ServerID]commitNotice)}
}

// acknowledged prepares the notice for the entries that a follower has just stored.
func (c *commitNotices) acknowledged(id raft.ServerID, target raft.ServerAddress, sent *raft.AppendEntriesRequest) {
	last, request := sent.Entries[len(sent.Entries)-1], *sent
	request.Entries, request.PrevLogEntry, request.PrevLogTerm, request.LeaderCommitIndex = nil, last.Index, last.Term, last.Index
	c.mu.Lock()
	c.pending[id] = commitNotice{target, request}
	slower := c.told == last.Index // than the majority
	c.mu.Unlock()
	if slower {
		c.send()
	}
}

// committed is called after an entry behind which no write waits. Somebody usually waits for the end
// of a process, so that is told at once.
func (c *commitNotices) committed(changes []registry.ProcessChange) {
	if slices.ContainsFunc(changes, func(change registry.ProcessChange) bool { return change.Kind == registry.ChangeEnded }) {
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

func (c *commitNotices) send() {
	c.mu.Lock()
	defer c.mu.Unlock()
	commit, term, last := c.position()
	if commit != last {
		return
	}
	c.told = commit
	for id, notice := range c.pending {
		// In a later term another entry may be committed under the same index.
		if notice.request.Term == term && notice.request.PrevLogEntry == commit {
			delete(c.pending, id)
			// Raft learns of a failure by its own requests.
			go func() {
				_ = c.transport.AppendEntries(id, notice.target, &notice.request, new(raft.AppendEntriesResponse))
			}()
		}
	}
}
