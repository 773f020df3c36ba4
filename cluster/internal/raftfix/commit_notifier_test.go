package raftfix

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
)

// noticeSink records the notices sent to followers.
type noticeSink struct {
	raft.Transport
	sent chan string
}

func (s noticeSink) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, r *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) error {
	s.sent <- fmt.Sprintf("term %d, behind %d/%d, commit %d, %d entries", r.Term, r.PrevLogEntry, r.PrevLogTerm, r.LeaderCommitIndex, len(r.Entries))
	return nil
}

func TestCommitNotifier_NamesOnlyCommittedEntryOfFollower(t *testing.T) {
	for name, c := range map[string]struct {
		commit, term, last uint64
		want               string
	}{
		"committed":                   {7, 3, 7, "term 3, behind 7/3, commit 7, 0 entries"},
		"not committed":               {6, 3, 7, ""},
		"the next entry is under way": {7, 3, 8, ""},
		"the follower is behind":      {8, 3, 8, ""},
		"committed in a later term":   {7, 4, 7, ""},
	} {
		for _, slowFollower := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				sink := noticeSink{sent: make(chan string, 9)}
				notices := NewCommitNotifier(sink, func() (uint64, uint64, uint64) { return c.commit, c.term, c.last })
				if slowFollower {
					notices.Committed(true)
				}
				notices.Acknowledged("n2", "", &raft.AppendEntriesRequest{Term: 3, PrevLogEntry: 6, PrevLogTerm: 2, Entries: []*raft.Log{{Index: 7, Term: 3}}})
				if !slowFollower {
					notices.Committed(true)
				}
				synctest.Wait()
				close(sink.sent)
				if got := <-sink.sent; got != c.want {
					t.Errorf("%s: sent %q, want %q", name, got, c.want)
				}
			})
		}
	}
}
