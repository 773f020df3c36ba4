package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/testkit/slowtest"
	"github.com/holdfast-registry/holdfast/registry"
)

// quickRecords makes the leader record the members' progress every few milliseconds.
func quickRecords(c *Config) { c.record = 10 * time.Millisecond }

// writeAndRecord performs a write, and waits until it is recorded for every running node.
func (c *testCluster) writeAndRecord() {
	c.t.Helper()
	before := c.leader().replica.applied.Load()
	c.register(newID())
	c.awaitRecords(before + 1) // behind the write there may be a record, which gets none
}

// awaitRecords waits until every running node has the records of all their starts, and of their
// logs up to an entry.
func (c *testCluster) awaitRecords(written uint64) {
	c.t.Helper()
	c.eventually("the logs of all members are recorded", func() bool {
		for _, by := range c.others(nil) {
			for _, n := range c.others(nil) {
				var known fsm.MemberLog
				by.replica.machine.Read(func(v fsm.View) { known, _ = v.MemberLog(n.config.ID) })
				if known.Index < written || known.Start != n.rollback.start {
					return false
				}
			}
		}
		return true
	})
}

// copyOf copies the data directory of a stopped node, and returns the path of the copy.
func (c *testCluster) copyOf(id string) string {
	c.t.Helper()
	to := filepath.Join(c.t.TempDir(), id)
	if err := os.CopyFS(to, os.DirFS(filepath.Join(c.dir, id))); err != nil {
		c.t.Fatal(err)
	}
	return to
}

// putBack rolls a node's data directory back to a copy.
func (c *testCluster) putBack(id, from string) {
	c.t.Helper()
	dir := filepath.Join(c.dir, id)
	if err := errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(from))); err != nil {
		c.t.Fatal(err)
	}
}

// mustRefuseCopy starts a node that must detect the rollback of its data directory.
func (c *testCluster) mustRefuseCopy(id, why string) {
	c.t.Helper()
	n, err := c.open(id, c.peers)
	if err == nil {
		c.t.Fatalf("%s started with an old copy, as start %d", id, n.rollback.start.Count())
	}
	if !errors.Is(err, ErrOldCopy) || !strings.Contains(err.Error(), why) {
		c.t.Fatalf("%s: %v, want %q", id, err, why)
	}
}

// TestRollbackCheck_RejectsOldCopy has one lagging node, with which a copy that lacks the same
// writes would form a majority.
func TestRollbackCheck_RejectsOldCopy(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name string
		// leads makes the node the leader before it is rolled back.
		leads bool
		// restarts is how often the node runs again after the copy was made.
		restarts int
		why      string
	}{
		{"of a follower", false, 1, "which used a different copy"},
		{"of the leader", true, 1, "which used a different copy"},
		{"of a node that started often since", false, 3, "has recorded start 4 of this node, but this directory is at start 2"},
		{"of a node that has not started since", false, 0, "this directory ends at entry"},
	} {
		simulateSubtest(t, test.name, func(t *testing.T) {
			c := newTestCluster(t, 3, quickRecords)
			c.writeAndRecord()
			leader := c.leader()
			id := leader.config.ID
			if !test.leads {
				id = c.others(leader)[0].config.ID
			}
			copied := c.copyOf(id) // as a backup of the file system does while the node runs
			if test.restarts > 0 {
				c.stop(id)
				copied = c.copyOf(id)
			}
			for range test.restarts {
				c.start(id, c.peers)
				c.awaitRecords(0) // without a write
				c.stop(id)
			}
			if test.restarts == 0 {
				c.writeAndRecord()
				c.stop(id)
			}
			// The other one that is left does not know of the last writes.
			behind := c.others(c.leader())[0].config.ID
			c.stop(behind)
			c.start(behind, c.peers)
			c.putBack(id, copied)
			for range 3 {
				c.mustRefuseCopy(id, test.why)
			}
			c.register("without it")
		})
	}
}

// TestRollbackCheck_RejectsCopyFromBeforeMembershipChange uses a copy that knows only the old members, one of
// which remains.
func TestRollbackCheck_RejectsCopyFromBeforeMembershipChange(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, quickRecords)
		c.writeAndRecord()
		old := c.others(c.leader())
		id, gone := old[0].config.ID, old[1].config.ID
		c.stop(id)
		copied := c.copyOf(id)
		c.start(id, c.peers)
		c.start("n4", nil)
		if err := c.leader().AddMember(t.Context(), "n4", "mem-n4", false); err != nil {
			t.Fatal(err)
		}
		if err := c.leader().RemoveMember(t.Context(), gone, false); err != nil {
			t.Fatal(err)
		}
		if err := <-c.fatals; !errors.Is(err, ErrRemoved) {
			t.Fatal(err)
		}
		c.stop(gone)
		c.writeAndRecord()
		c.stop(id)
		c.putBack(id, copied)
		c.mustRefuseCopy(id, "which used a different copy")
	})
}

// TestRollbackCheck_DivergedMemberSharesNoRecord checks that a lagging or diverged member cannot stop a
// healthy node.
func TestRollbackCheck_DivergedMemberSharesNoRecord(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, quickRecords)
		c.writeAndRecord()
		n := c.leader()
		other := c.others(n)[0]
		_, _, instanceID := other.identity.Self()
		records := func(at registry.Position) *recordedLog {
			h := heard{instanceID: instanceID, greeting: greeting{Position: &at}}
			n.identity.notePosition(other.config.ID, &h)
			var g greeting
			n.rollback.addRecords(&g, other.config.ID, instanceID)
			return g.Recorded
		}
		at := n.rollback.position()
		if got := records(at); got == nil || got.Start != other.rollback.start {
			t.Errorf("a member that has the position tells %+v, want start %d", got, other.rollback.start)
		}
		for name, at := range map[string]registry.Position{
			"a later write": {Revision: at.Revision + 1, Word: at.Word}, "another takeover": {Revision: at.Revision, Word: at.Word + 1}, "format 1": {Revision: at.Revision, Word: 0},
		} {
			if got := records(at); got != nil {
				t.Errorf("%s: it tells %+v", name, got)
			}
		}
	})
}

// TestRollbackCheck_AcceptsHealthyDirectories starts nodes again and again, also all at once, before
// and after a snapshot took the place of the log, and with records that were lost.
func TestRollbackCheck_AcceptsHealthyDirectories(t *testing.T) {
	slowtest.Mark(t)
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			quickRecords(config)
			config.TrailingLogs = 1
		})
		ids := []string{"n1", "n2", "n3"}
		for round := range 4 {
			c.register(newID())
			if round%2 == 0 {
				c.writeAndRecord()
			}
			if round == 2 {
				for _, id := range ids {
					if err := c.node(id).TakeSnapshot(t.Context()); err != nil {
						t.Fatal(err)
					}
				}
			}
			for _, id := range ids {
				c.stop(id)
			}
			for _, id := range ids {
				c.start(id, c.peers)
			}
			for _, id := range ids {
				c.register(newID())
				c.stop(id)
				c.register(newID())
				c.start(id, c.peers)
			}
		}
		c.writeAndRecord()
		for _, id := range ids {
			if n := c.node(id); n.rollback.start.Count() < 2 {
				t.Errorf("%s has only counted %d starts", id, n.rollback.start.Count())
			}
		}
	})
}

// TestRecorder_IdleClusterWritesNothing checks that records do not trigger more records.
func TestRecorder_IdleClusterWritesNothing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, quickRecords)
		c.writeAndRecord()
		c.stop(c.others(c.leader())[0].config.ID) // who is away is asked again and again
		c.writeAndRecord()
		last := uint64(0)
		c.eventually("nothing is written for twenty rounds", func() bool {
			before := last
			last = c.leader().raft.LastIndex()
			time.Sleep(20 * c.leader().config.record)
			return last == before
		})
	})
}
