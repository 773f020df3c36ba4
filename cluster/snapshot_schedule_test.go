package cluster

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/registry"
)

// testFloor replaces 256 MiB as the least spacing. noteBytes is the size of an event of addNotes.
const (
	testFloor = 256 << 10
	noteBytes = 32 << 10
)

// scaledDown makes a state of a megabyte a large one, on a disk without limits.
func scaledDown(config *Config) {
	config.spacingFloor, config.SnapshotInterval = testFloor, 5*time.Millisecond
	config.freeSpace = func(string) (uint64, error) { return 1 << 50, nil }
}

// addNotes appends events that hardly compress to the process p.
func addNotes(t *testing.T, n *Node, bytes uint64) {
	t.Helper()
	for range bytes / noteBytes {
		random := make([]byte, noteBytes*3/4)
		rand.Read(random)
		payload := registry.JSON(fmt.Sprintf("%q", base64.StdEncoding.EncodeToString(random)))
		if _, err := n.AppendEvent(t.Context(), "p", registry.ProcessEventAppendRequest{EventType: "note", Payload: payload}, nil); err != nil {
			t.Fatal(err)
		}
	}
}

// largeNode returns the only node of a cluster, started from a snapshot of eight times testFloor.
func largeNode(t *testing.T, change func(*Config)) (*testCluster, *Node) {
	t.Helper()
	c := newTestCluster(t, 1, nil)
	n := c.leader()
	mustRegister(t, n, "p")
	addNotes(t, n, 8*testFloor)
	if err := n.TakeSnapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	c.stop("n1")
	c.change = change
	c.start("n1", c.peers)
	return c, c.leader()
}

func TestSnapshotSpacing_FollowsTheLastSnapshotAcrossRestarts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, n := largeNode(t, scaledDown)
		kept, err := n.config.Storage.snapshots.List()
		if err != nil {
			t.Fatal(err)
		}
		size := uint64(kept[0].Size)
		c.eventually("the spacing is the snapshot's size", func() bool { return n.snapshots.dueBytes.Load() == size })
		addNotes(t, n, size*3/4)
		before := n.replica.growth.bytes()

		c.stop("n1")
		c.start("n1", c.peers)
		n = c.leader()
		if due, grown := n.snapshots.dueBytes.Load(), n.replica.growth.bytes(); due != size || grown < before {
			t.Errorf("after a restart, a snapshot is due at %d bytes and the log has %d, want %d and %d", due, grown, size, before)
		}
		if newest := n.config.Storage.snapshots.Newest(); newest != kept[0].ID {
			t.Errorf("snapshot %s came early", newest)
		}
		addNotes(t, n, size/4+2*noteBytes)
		c.eventually("the next snapshot sets the spacing", func() bool {
			now, err := n.config.Storage.snapshots.List()
			return err == nil && now[0].ID != kept[0].ID && n.snapshots.dueBytes.Load() == uint64(now[0].Size)
		})
	})
}

func TestSnapshotSpacing_ShortDiskKeepsTheFixedSpacing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		var free atomic.Uint64
		free.Store(1 << 50)
		c, n := largeNode(t, func(config *Config) {
			scaledDown(config)
			config.freeSpace = func(string) (uint64, error) { return free.Load(), nil }
		})
		reported := func() bool {
			status, err := n.ClusterStatus(t.Context())
			return err == nil && status.Members[0].DiskShortBytes > 0 &&
				slices.ContainsFunc(status.Findings, func(f registry.Finding) bool { return f.Check == "disk" && f.Severity == registry.SeverityNotice })
		}
		c.eventually("the spacing has grown", func() bool { return n.snapshots.dueBytes.Load() > 4*testFloor })
		before := n.config.Storage.snapshots.Newest()
		addNotes(t, n, 2*testFloor)
		free.Store(mib)
		c.eventually("a snapshot is written", func() bool { return n.config.Storage.snapshots.Newest() != before })
		if due := n.snapshots.dueBytes.Load(); due != testFloor || n.snapshots.keepsPrevious.Load() || !reported() {
			t.Errorf("a snapshot is due at %d bytes, more log is retained: %v, reported: %v", due, n.snapshots.keepsPrevious.Load(), reported())
		}
		free.Store(1 << 50)
		c.eventually("the spacing has grown again", func() bool { return n.snapshots.dueBytes.Load() > 4*testFloor && !reported() })
	})
}

func TestSnapshotSpacing_UnknownDiskKeepsTheFixedSpacing(t *testing.T) {
	simulate(t, func(t *testing.T) {
		_, n := largeNode(t, func(config *Config) {
			scaledDown(config)
			config.freeSpace = func(string) (uint64, error) { return 0, errors.ErrUnsupported }
		})
		if got := n.snapshots.chooseSpacing(); got != n.config.fixedSpacing() || n.snapshots.shortBytes.Load() != 0 {
			t.Errorf("the spacing is %+v, and %d bytes are reported missing", got, n.snapshots.shortBytes.Load())
		}
	})
}

// busyPeers reports that the other members are taking a snapshot while busy is set.
type busyPeers struct {
	Peers
	busy *atomic.Bool
	// yields counts the responses that said so to a node that had announced its own snapshot.
	yields *atomic.Int64
	self   string
}

func (p busyPeers) NodeStatus(ctx context.Context, id string) (registry.NodeStatus, error) {
	status, err := p.Peers.NodeStatus(ctx, id)
	if p.busy.Load() {
		status.Snapshotting = true
		if own, _ := p.Peers.NodeStatus(ctx, p.self); own.Snapshotting {
			p.yields.Add(1)
		}
	}
	return status, err
}

func TestSnapshotTurns(t *testing.T) {
	t.Parallel()
	for name, release := range map[string]func(n *Node, busy *atomic.Bool){
		"the peer finishes":       func(_ *Node, busy *atomic.Bool) { busy.Store(false) },
		"the peer never finishes": func(n *Node, _ *atomic.Bool) { n.replica.growth.add(testFloor / 4) },
	} {
		simulateSubtest(t, name, func(t *testing.T) {
			var busy atomic.Bool
			var yields atomic.Int64
			busy.Store(true)
			c := newTestCluster(t, 3, func(config *Config) {
				scaledDown(config)
				config.Peers = busyPeers{config.Peers, &busy, &yields, config.ID}
			})
			c.register("p")
			n := c.node("n1")
			n.replica.growth.add(testFloor)
			c.eventually("the node has yielded several times", func() bool { return yields.Load() >= 10 })
			if id := n.config.Storage.snapshots.Newest(); id != "" {
				t.Fatalf("snapshot %s was taken out of turn", id)
			}
			release(n, &busy)
			c.eventually("it takes its snapshot", func() bool { return n.config.Storage.snapshots.Newest() != "" })
		})
	}
}

func TestSnapshotTurns_MembersThatAreDueTogetherDoNotOverlap(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, scaledDown)
		c.register("p")
		nodes := []*Node{c.node("n1"), c.node("n2"), c.node("n3")}
		c.eventually("all have applied an entry", func() bool {
			return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.replica.growth.bytes() == 0 })
		})
		var writing, overlaps atomic.Int32
		for _, n := range nodes {
			n.config.Storage.snapshots.Failpoint = func(string) {
				if writing.Add(1) > 1 {
					overlaps.Add(1)
				}
				time.Sleep(30 * time.Millisecond) // a slow disk: several ticks of the others
				writing.Add(-1)
			}
			n.replica.growth.add(testFloor)
		}
		c.eventually("all have a snapshot", func() bool {
			return !slices.ContainsFunc(nodes, func(n *Node) bool { return n.replica.growth.bytes() >= testFloor })
		})
		if overlaps.Load() > 0 {
			t.Error("two members wrote their snapshots at the same time")
		}
	})
}

// With a large state, Raft asks to remove almost all that the newest snapshot covers.
func TestCompaction_LogReachesBackToThePreviousSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, n := largeNode(t, scaledDown)
		addNotes(t, n, 2*testFloor)
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		kept, err := n.config.Storage.snapshots.List()
		if err != nil {
			t.Fatal(err)
		}
		mustRegister(t, n, "q")
		if err := n.log.DeleteRange(1, kept[0].Index); err != nil {
			t.Fatal(err)
		}
		if first, err := n.log.FirstIndex(); err != nil || first != kept[1].Index+1 {
			t.Errorf("the log begins at %d (%v), and the previous snapshot ends at %d", first, err, kept[1].Index)
		}
		c.stop("n1")
		if err := os.Truncate(filepath.Join(n.config.Storage.snapshots.Path(kept[0].ID), "state.bin"), 100); err != nil {
			t.Fatal(err)
		}
		c.start("n1", c.peers)
		if _, err := c.leader().GetProcess(t.Context(), "q"); err != nil {
			t.Errorf("after the loss of the newest snapshot: %v", err)
		}
	})
}
