package cluster

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
)

// TestReplication_RecoveredFollowerCountsImmediately loses the second follower right after the first
// has recovered. On its own, Raft would back off for about as long as that follower was down.
func TestReplication_RecoveredFollowerCountsImmediately(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		// The default timeouts keep a busy machine from causing an election.
		c := newTestCluster(t, 3, func(config *Config) { config.Timing = Timing{} })
		leader := c.leader()
		mustRegister(t, leader, "p")
		others := c.others(leader)
		away, lost := others[0], others[1]
		c.partition(away.config.ID)
		const absence = 4 * time.Second // raft waits 2.6 s from its tenth error on
		time.Sleep(absence)
		c.heal(away.config.ID)
		c.eventually("the follower hears the leader", func() bool { return away.LastContactMs() < 200 })
		c.partition(lost.config.ID)
		began := time.Now()
		if _, err := leader.RegisterProcess(t.Context(), registration("q")); err != nil {
			t.Error(err)
		}
		if took := time.Since(began); took > time.Second {
			t.Errorf("the write took %v", took)
		}
	})
}

// TestReplication_EndsForUnreachablePeer removes an unreachable peer, and deposes the leader,
// while replication is waiting for the peer.
func TestReplication_EndsForUnreachablePeer(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, nil)
		leader := c.leader()
		away := c.others(leader)[0]
		c.partition(away.config.ID)
		w := leader.newTransport()
		w.Transport = unreachableTransport{w.Transport}
		server := raft.Server{ID: raft.ServerID(away.config.ID), Address: raft.ServerAddress(away.config.Addr)}
		entries := &raft.AppendEntriesRequest{Term: leader.raft.CurrentTerm(), PrevLogEntry: 1}
		ended := make(chan error, 1)
		replicate := func() { ended <- w.AppendEntries(server.ID, server.Address, entries, &raft.AppendEntriesResponse{}) }
		go replicate()
		mustWait := func(when string) {
			t.Helper()
			w.heartbeatEnded(server.ID, false, time.Millisecond)
			select {
			case <-ended:
				t.Fatalf("%s: the error came although the peer is away", when)
			case <-time.After(50 * time.Millisecond):
			}
		}
		mustEnd := func(when string) {
			t.Helper()
			select {
			case err := <-ended:
				if err == nil {
					t.Fatalf("%s: no error", when)
				}
			case <-time.After(patience):
				t.Fatalf("%s: it goes on waiting", when)
			}
		}
		mustWait("at first")
		w.heartbeatEnded(server.ID, true, time.Millisecond)
		mustEnd("after a heartbeat")
		go replicate()
		mustWait("again")
		ctx, cancel := context.WithTimeout(t.Context(), patience)
		defer cancel()
		if err := leader.RemoveMember(ctx, away.config.ID, true); err != nil {
			t.Fatal(err)
		}
		if err := <-c.fatals; !errors.Is(err, ErrRemoved) {
			t.Fatal(err)
		}
		w.heartbeatEnded(server.ID, false, time.Millisecond)
		mustEnd("after its removal")
		server.ID = raft.ServerID(c.others(leader)[1].config.ID)
		go replicate()
		mustWait("with the other one")
		c.partition(leader.config.ID)
		c.eventually("the leader steps down", func() bool { return leader.raft.State() != raft.Leader })
		w.heartbeatEnded(server.ID, false, time.Millisecond)
		mustEnd("after the end of the term")
	})
}

// unreachableTransport fails every AppendEntries.
type unreachableTransport struct{ raft.Transport }

func (unreachableTransport) AppendEntries(raft.ServerID, raft.ServerAddress, *raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error {
	return errUnreachable
}

// TestAppendEntries_CommitIndexIsCappedAtRequest covers stale entries from an earlier leader,
// which a follower would commit based on the commit index alone.
func TestAppendEntries_CommitIndexIsCappedAtRequest(t *testing.T) {
	for _, test := range []struct{ entries, told uint64 }{{0, 10}, {1, 11}, {5, 12}} {
		sent := &raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: 1, LeaderCommitIndex: 12}
		for i := range test.entries {
			sent.Entries = append(sent.Entries, &raft.Log{Index: 11 + i})
		}
		w := watchedTransport{Transport: acceptingTransport{}, raft: &localRaft{}, log: &watchedLog{}, notices: raftfix.NewCommitNotifier(nil, nil)}
		if err := w.AppendEntries("f", "f", sent, &raft.AppendEntriesResponse{}); err != nil || sent.LeaderCommitIndex != test.told {
			t.Errorf("entry 10 and %d more: told that %d are committed, want %d; %v", test.entries, sent.LeaderCommitIndex, test.told, err)
		}
	}
}

// acceptingTransport acknowledges every AppendEntries.
type acceptingTransport struct{ raft.Transport }

func (acceptingTransport) AppendEntries(_ raft.ServerID, _ raft.ServerAddress, _ *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	resp.Success = true
	return nil
}

func TestReplication_CommitIsAnnouncedWithoutTimeout(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			noRecords(config) // their entries would tell of the commit too
			config.Timing = Timing{Commit: time.Hour}
		})
		leader := c.leader()
		mustRegister(t, leader, "p")
		for _, follower := range c.others(leader) {
			c.eventually("a follower has applied the last entry", func() bool { return follower.replica.machine.Process("p") != nil })
		}
	})
}
