package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// lostWrites is how many writes only n2 has after forget.
const lostWrites = 12

// forget makes n3 lose writes that n2 and n3 acknowledged while n1 was down. n1 and n3 then proceed
// without them, while n2 is down or partitioned. It returns how many entries Raft can distinguish
// from those of the new history.
func (c *testCluster) forget(cutOff bool) (lost int) {
	c.t.Helper()
	c.stop("n1")
	c.register("old")
	begun := c.leader()
	term, all := begun.CurrentTerm(), begun.replica.applied.Load()
	c.eventually("n3 has applied all of it", func() bool { return c.node("n3").replica.applied.Load() >= all })
	copied := filepath.Join(c.t.TempDir(), "n3")
	// The node is running, so a file may disappear during the copy.
	c.eventually("its folder is copied", func() bool {
		return os.RemoveAll(copied) == nil && os.CopyFS(copied, os.DirFS(filepath.Join(c.dir, "n3"))) == nil
	})
	for i := range lostWrites {
		c.register("lost-" + strconv.Itoa(i))
		if c.leader().CurrentTerm() == term {
			lost++
		}
	}
	all, term = c.leader().replica.applied.Load(), c.leader().CurrentTerm()
	c.eventually("n2 has applied all of it", func() bool { return c.node("n2").replica.applied.Load() >= all })
	if cutOff {
		c.partition("n2")
	} else {
		c.stop("n2")
	}
	c.stop("n3")
	if err := errors.Join(os.RemoveAll(filepath.Join(c.dir, "n3")), os.Rename(copied, filepath.Join(c.dir, "n3"))); err != nil {
		c.t.Fatal(err)
	}
	c.start("n1", c.peers)
	c.start("n3", c.peers)
	// Raft does not see that a term had two leaders.
	for c.leader("n2").CurrentTerm() <= term {
		if err := c.leader("n2").TransferLeadership(c.t.Context(), ""); err != nil {
			c.t.Log(err)
		}
	}
	mustRegister(c.t, c.leader("n2"), "after")
	return lost
}

// awaitDisplaced waits until n2 has stopped because its log diverged.
func (c *testCluster) awaitDisplaced() {
	c.t.Helper()
	select {
	case err := <-c.fatals:
		if !errors.Is(err, ErrDisplaced) || !strings.Contains(err.Error(), "of term") {
			c.t.Fatalf("n2 ended with: %v", err)
		}
	case <-time.After(patience):
		c.t.Fatal("n2 goes on although it has applied what the leader has not")
	}
	c.stop("n2")
}

// displaced is awaitDisplaced followed by a restart of n2.
func (c *testCluster) displaced() *Node {
	c.t.Helper()
	c.awaitDisplaced()
	return c.start("n2", c.peers)
}

// catchesUp checks that n2 has the same state as the others, and preserves the lost writes.
func (c *testCluster) catchesUp(n *Node) registry.LostEntries {
	c.t.Helper()
	c.eventually("n2 has caught up", func() bool {
		return n.elections.catchUp.Load() == nil && n.replica.applied.Load() >= c.leader("n2").replica.applied.Load()
	})
	report, err := c.leader().VerifyState(c.t.Context())
	if err != nil || !report.Agree {
		c.t.Errorf("the states differ: %+v, %v", report, err)
	}
	store := n.config.Storage.store
	voted, err := store.GetUint64(raftfix.KeyVoteTerm)
	if candidate, getErr := store.Get(raftfix.KeyVoteCandidate); err != nil || getErr != nil || voted > 0 && candidate == nil {
		c.t.Errorf("n2 would vote again in term %d (%v, %v)", voted, err, getErr)
	}
	status, err := n.NodeStatus(c.t.Context())
	if err != nil || status.Lost.Folder == "" {
		c.t.Fatalf("n2 does not tell what is lost: %+v, %v", status, err)
	}
	c.eventually("an alarm is raised", func() bool { return alarms(n, watchdogHistory) == 1 })
	return status.Lost
}

// has checks that a directory that was set aside contains the lost writes.
func has(t *testing.T, lost registry.LostEntries, writes int) {
	t.Helper()
	folder, err := OpenFolder(lost.Folder)
	if err != nil {
		t.Fatal(err)
	}
	defer folder.Close()
	if folder.Lost == nil || folder.NodeID != "n2" {
		t.Errorf("the folder does not tell what it is: %+v", folder)
	}
	found := 0
	for entry, err := range folder.Entries(lost.FirstIndex) {
		if err != nil {
			t.Fatal(err)
		}
		found += strings.Count(entry.Names(), "RegisterProcess")
	}
	if found < writes {
		t.Errorf("entries from %d on have %d lost writes, want %d", lost.FirstIndex, found, writes)
	}
	if lost.LastIndex < lost.FirstIndex || lost.Revision == 0 || lost.FromMs == 0 || lost.ToMs < lost.FromMs || lost.Leader == "" || lost.LeaderTerm <= lost.Term {
		t.Errorf("what is known of them: %+v", lost)
	}
}

func TestDivergence_PreservesLostEntries(t *testing.T) {
	slowtest.Mark(t)
	t.Parallel()
	simulateSubtest(t, "it was down, and knows from its file what it had applied", func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		writes := c.forget(false)
		c.start("n2", c.peers)
		has(t, c.catchesUp(c.displaced()), writes)
	})
	simulateSubtest(t, "it lived on, and knows from memory", func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		writes := c.forget(true)
		if err := os.RemoveAll(filepath.Join(c.dir, "n2", appliedFile)); err != nil {
			t.Fatal(err)
		}
		c.heal("n2")
		has(t, c.catchesUp(c.displaced()), writes)
	})
	simulateSubtest(t, "the leader sends a snapshot", func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) { config.TrailingLogs = 1 })
		c.forget(false)
		for _, id := range []string{"n1", "n3"} {
			if err := c.node(id).TakeSnapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		c.start("n2", c.peers)
		lost := c.catchesUp(c.displaced())
		// In this case the point of divergence is unknown.
		if lost.FirstIndex != 0 || lost.LastIndex == 0 {
			t.Errorf("what is known of them: %+v", lost)
		}
		if kept, _ := filepath.Glob(filepath.Join(lost.Folder, snapshot.Dir, "*")); len(kept) > 0 {
			t.Errorf("the leader's snapshot is among the files that were set aside: %v", kept)
		}
	})
	simulateSubtest(t, "both histories have the same terms, and the leader's records tell", func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		c.eventually("the state has a history", func() bool { return c.node("n2").replica.position().Word != 0 })
		at := c.node("n2").replica.position()
		record, err := fsm.EncodeEntry(fsm.Entry{Term: at.TakeoverTerm, Commands: []fsm.Command{{Body: &fsm.RecordLogs{Word: at.Word + 1}}}})
		if err != nil {
			t.Fatal(err)
		}
		c.node("n2").replica.Apply(&raft.Log{Index: at.Index + 1, Term: at.TakeoverTerm, Data: record})
		c.catchesUp(c.displaced())
	})
	simulateSubtest(t, "the leader sends a snapshot that ends behind the log", func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) { config.TrailingLogs = 1 })
		c.eventually("the state has a history", func() bool { return c.leader().replica.position().Word != 0 })
		c.forget(false)
		for i := range 2 * lostWrites {
			mustRegister(t, c.leader("n2"), "more-"+strconv.Itoa(i))
		}
		for _, id := range []string{"n1", "n3"} {
			if err := c.node(id).TakeSnapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		c.start("n2", c.peers)
		c.catchesUp(c.displaced())
	})
}

// TestVoteRestriction_GrantsSafeVotes needs the vote of n2, whose log is empty, for a
// quorum, because the leader that displaced its entries is down.
func TestVoteRestriction_GrantsSafeVotes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		c.forget(false)
		displacer := c.leader().config.ID
		c.start("n2", c.peers)
		c.awaitDisplaced()
		c.stop(displacer)
		n := c.start("n2", c.peers)
		if last, err := n.log.LastIndex(); err != nil || last != 0 {
			t.Errorf("n2 begins with %d entries (%v)", last, err)
		}
		if leader := c.leader(); leader == n {
			t.Error("n2 leads, which had an empty log")
		}
		c.register("later")
		c.eventually("n2 has caught up", func() bool { return n.elections.catchUp.Load() == nil })
		// From here on it can lead.
		if err := c.leader().TransferLeadership(t.Context(), "n2"); err != nil {
			t.Error(err)
		}
		c.eventually("n2 leads", func() bool { return n.leader.isServing() })
		c.start(displacer, c.peers)
	})
}

// preVotes counts the pre-votes that a node requested and was denied.
type preVotes struct {
	*raft.NetworkTransport
	refused *atomic.Int64
}

func (p preVotes) RequestPreVote(id raft.ServerID, target raft.ServerAddress, args *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse) error {
	err := p.NetworkTransport.RequestPreVote(id, target, args, resp)
	if err == nil && !resp.Granted {
		p.refused.Add(1)
	}
	return err
}

// TestVoteRestriction_NoCampaignOrVoteForShorterLog makes n2 wait for entries that no
// log has, while the leader is down.
func TestVoteRestriction_NoCampaignOrVoteForShorterLog(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		refused := make(map[string]*atomic.Int64)
		for _, id := range []string{"n1", "n2", "n3"} {
			refused[id] = new(atomic.Int64)
		}
		c := newTestCluster(t, 3, func(config *Config) {
			config.Transport = preVotes{config.Transport.(*raft.NetworkTransport), refused[config.ID]}
		})
		c.register("a")
		c.stop("n2")
		storage, err := OpenStorage(filepath.Join(c.dir, "n2"), "n2")
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(storage.store.Set(keyCatchUp, []byte(`{"term":99,"index":7}`)), storage.Close()); err != nil {
			t.Fatal(err)
		}
		refused["n2"].Store(0)
		n := c.start("n2", c.peers)
		c.eventually("n2 has the log of the others", func() bool { return n.replica.applied.Load() >= c.leader("n2").replica.applied.Load() })
		// Restart it, so that Raft knows of no leader.
		c.stop(c.leader("n2").config.ID)
		c.stop("n2")
		n = c.start("n2", c.peers)
		other := refused[c.others(n)[0].config.ID]
		before := other.Load()
		c.eventually("the other node has stood often", func() bool { return other.Load() > before+5 })
		if n.raft.State() != raft.Follower || refused["n2"].Load() > 0 {
			t.Errorf("n2 is %v, and asked for %d votes", n.raft.State(), refused["n2"].Load())
		}
		for _, request := range []any{&raft.RequestVoteRequest{LastLogTerm: 99, LastLogIndex: 6}, &raft.RequestPreVoteRequest{LastLogTerm: 98, LastLogIndex: 8}, &raft.TimeoutNowRequest{}} {
			if _, refuses := n.elections.rejectVote(request); !refuses {
				t.Errorf("raft gets %T %+v", request, request)
			}
		}
		for _, request := range []any{&raft.RequestVoteRequest{LastLogTerm: 99, LastLogIndex: 7}, &raft.RequestPreVoteRequest{LastLogTerm: 100}, &raft.AppendEntriesRequest{}} {
			if _, refuses := n.elections.rejectVote(request); refuses {
				t.Errorf("raft does not get %T %+v", request, request)
			}
		}
		n.elections.logReaches(logEnd{99, 7})
		c.register("b")
	})
}

// sentEntries records a leader's requests so that they can be replayed.
type sentEntries struct {
	*raft.NetworkTransport
	mu   sync.Mutex
	sent []func() error
}

func (s *sentEntries) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if len(args.Entries) > 0 {
		late := *args
		s.mu.Lock()
		s.sent = append(s.sent, func() error {
			return s.NetworkTransport.AppendEntries(id, target, &late, new(raft.AppendEntriesResponse))
		})
		s.mu.Unlock()
	}
	return s.NetworkTransport.AppendEntries(id, target, args, resp)
}

// removals counts the entries that were removed from the end of a log.
type removals struct {
	raft.LogStore
	count *atomic.Int64
}

func (r removals) DeleteRange(first, last uint64) error {
	if end, err := r.LastIndex(); err == nil && last >= end {
		r.count.Add(1)
	}
	return r.LogStore.DeleteRange(first, last)
}

// TestDivergence_NotCausedByElectionsOrLateEntries repeatedly deposes a leader that has unreplicated
// writes, and then replays its requests.
func TestDivergence_NotCausedByElectionsOrLateEntries(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		var removed atomic.Int64
		sent := make(map[string]*sentEntries)
		c := newTestCluster(t, 3, func(config *Config) {
			sent[config.ID] = &sentEntries{NetworkTransport: config.Transport.(*raft.NetworkTransport)}
			config.Transport = sent[config.ID]
			config.Storage.LogStore = removals{config.Storage.LogStore, &removed}
		})
		for round := range 6 {
			id := strconv.Itoa(round)
			old := c.leader()
			mustRegister(t, old, "before-"+id)
			c.partition(old.config.ID)
			if _, err := old.RegisterProcess(short(t), registration("nobody-"+id)); err == nil {
				t.Error("a write succeeded without a majority")
			}
			next := c.leader(old.config.ID)
			mustRegister(t, next, "after-"+id)
			c.heal(old.config.ID)
			for _, arrive := range sent[old.config.ID].sent {
				if err := arrive(); err != nil {
					t.Log(err)
				}
			}
			c.eventually("the deposed leader has caught up", func() bool { return old.replica.applied.Load() >= next.replica.applied.Load() })
		}
		if removed.Load() == 0 {
			t.Error("raft removed no entries of deposed leaders: this shows nothing")
		}
		for _, peer := range c.peers {
			if lost := c.node(peer.ID).config.Storage.lostEntries(); len(lost) > 0 {
				t.Errorf("%s: %+v", peer.ID, lost)
			}
		}
	})
}

// TestDivergence_NotCausedByCompaction checks that Raft removes a prefix of the log after a local
// snapshot, and the whole log after installing one from the leader.
func TestDivergence_NotCausedByCompaction(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) { config.TrailingLogs = 1 })
		leader := c.leader()
		away := c.others(leader)[0].config.ID
		mustRegister(t, leader, "a")
		c.partition(away)
		for _, id := range []string{"b", "c", "d", "e"} {
			mustRegister(t, c.leader(away), id)
		}
		written := c.leader(away).replica.applied.Load()
		for _, n := range c.others(c.node(away)) {
			c.eventually("the node has applied the writes", func() bool { return n.replica.applied.Load() >= written })
			if err := n.TakeSnapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
			if first, err := n.log.FirstIndex(); err != nil || first < 3 {
				t.Errorf("the log of %s begins at %d (%v)", n.config.ID, first, err)
			}
		}
		c.heal(away)
		n := c.node(away)
		mustRegister(t, c.leader(away), "f")
		c.eventually("the snapshot was installed, and the log goes on behind it", func() bool {
			first, err := n.log.FirstIndex()
			return err == nil && first > 3 && n.replica.applied.Load() >= c.leader(away).replica.applied.Load()
		})
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
	})
}
