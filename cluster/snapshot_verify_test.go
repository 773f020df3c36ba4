package cluster

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus/testutil"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
)

func TestVerifySnapshots_ReplacesCorruptSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		f := newFolder(t, 1)
		n := f.starts()
		spoil(t, f.path(0, "state.bin"))
		f.eventually("an alarm is raised", func() bool { return alarms(n, watchdogSnapshot) == 1 })
		f.eventually("raft has a new snapshot to start from", func() bool {
			metas, err := n.config.Storage.snapshots.List()
			return err == nil && len(metas) > 0 && metas[0].ID != f.snapshots[0].ID && metas[0].Index > f.snapshots[0].Index
		})
		metas, err := n.config.Storage.snapshots.List()
		if err != nil || slices.ContainsFunc(metas, func(meta *raft.SnapshotMeta) bool { return meta.ID == f.snapshots[0].ID }) {
			t.Errorf("raft may still send or start from the bad one: %v, %v", metas, err)
		}
		gauge := func() float64 { return testutil.ToFloat64(n.metrics.corruptSnapshots) }
		f.eventually("the metric shows the one that is still there", func() bool { return gauge() == 1 })
		n.snapshots.verifySnapshots("")
		mustRegister(t, n, "later")
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		f.eventually("the metric is back when its place was taken", func() bool { return gauge() == 0 })
		if alarms(n, watchdogSnapshot) != 1 {
			t.Error("one bad snapshot raised more than one alarm")
		}
		f.stop("n1")
		f.starts()
	})
}

// stopBeyondLog stops a follower, and compacts the entries that it needs next. The cluster must retain
// only one trailing entry.
func stopBeyondLog(t *testing.T, c *testCluster) (leader *Node, follower string) {
	leader = c.leader()
	follower = c.others(leader)[0].config.ID
	c.stop(follower)
	for _, id := range []string{"a", "b", "c"} {
		mustRegister(t, leader, id)
	}
	if err := leader.TakeSnapshot(t.Context()); err != nil {
		t.Fatal(err)
	}
	return leader, follower
}

func TestVerifySnapshots_FollowerNeedsCorruptSnapshot(t *testing.T) {
	for file, damage := range map[string]func(*testing.T, string){"state.bin": spoil, "meta.json": truncate} {
		simulateSubtest(t, file, func(t *testing.T) {
			c := newTestCluster(t, 3, func(config *Config) { config.TrailingLogs = 1 })
			leader, id := stopBeyondLog(t, c)
			// A snapshot is named after its last entry and the time, which may not have advanced.
			mustRegister(t, leader, "later")
			store := leader.config.Storage.snapshots
			damage(t, filepath.Join(store.Path(store.Newest()), file))
			follower := c.start(id, c.peers)
			c.eventually("the follower has caught up", func() bool {
				return follower.replica.applied.Load() >= leader.replica.applied.Load()
			})
			if got := alarms(leader, watchdogSnapshot); got != 1 {
				t.Errorf("the leader raised %v alarms, want 1", got)
			}
		})
	}
}

// TestVerifySnapshots_IgnoresSnapshotBeingDeleted verifies a superseded snapshot that Raft has
// partially deleted.
func TestVerifySnapshots_IgnoresSnapshotBeingDeleted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		for _, file := range []string{"state.bin", "meta.json"} {
			f := newFolder(t, 1)
			n := f.starts()
			reaped := f.snapshots[1]
			mustRegister(t, n, "later")
			if err := n.TakeSnapshot(t.Context()); err != nil {
				t.Fatal(err)
			}
			store := n.config.Storage.snapshots
			for _, left := range []string{"state.bin", "meta.json"} {
				if left == file {
					continue
				}
				if err := os.MkdirAll(store.Path(reaped.ID), 0o750); err != nil {
					t.Fatal(err)
				}
				data, err := os.ReadFile(filepath.Join(store.Path(f.snapshots[0].ID), left))
				if err != nil {
					t.Fatal(err)
				}
				data = bytes.ReplaceAll(data, []byte(f.snapshots[0].ID), []byte(reaped.ID))
				data = bytes.ReplaceAll(data, fmt.Appendf(nil, `"Index":%d`, f.snapshots[0].Index), fmt.Appendf(nil, `"Index":%d`, reaped.Index))
				if err := os.WriteFile(filepath.Join(store.Path(reaped.ID), left), data, 0o600); err != nil {
					t.Fatal(err)
				}
			}
			if _, needed := n.snapshots.verifySnapshots(""); needed || alarms(n, watchdogSnapshot) != 0 {
				t.Errorf("without its %s, a snapshot that is being removed raised an alarm", file)
			}
			f.stop("n1")
		}
	})
}

// spoilingTransport flips a bit in every snapshot that it sends, until it is
// told to stop.
type spoilingTransport struct {
	*raft.NetworkTransport
	mended  chan struct{}
	refused chan error
}

type spoilingReader struct {
	io.Reader
	left int64
}

func (r *spoilingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if r.left >= 0 && r.left < int64(n) {
		p[r.left] ^= 1
	}
	r.left -= int64(n)
	return n, err
}

func (s spoilingTransport) InstallSnapshot(id raft.ServerID, target raft.ServerAddress, args *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader) error {
	select {
	case <-s.mended:
	default:
		data = &spoilingReader{data, args.Size / 2}
	}
	err := s.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
	if err == nil && !resp.Success {
		return nil // the leader's term is over: nobody read the snapshot
	}
	select {
	case s.refused <- err:
	default:
	}
	return err
}

// TestInstallSnapshot_CorruptTransferKeepsReadableSnapshots sends a follower more corrupt snapshots than
// it retains.
func TestInstallSnapshot_CorruptTransferKeepsReadableSnapshots(t *testing.T) {
	simulate(t, func(t *testing.T) {
		mended, refused := make(chan struct{}), make(chan error, 100)
		c := newTestCluster(t, 3, func(config *Config) {
			config.TrailingLogs = 1
			config.Transport = spoilingTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport), mended: mended, refused: refused}
		})
		leader := c.leader()
		follower := c.others(leader)[0]
		mustRegister(t, leader, "a")
		c.eventually("the follower has it", func() bool { return follower.replica.applied.Load() >= leader.replica.applied.Load() })
		if err := follower.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		kept, err := follower.config.Storage.snapshots.All()
		if err != nil || len(kept) != 1 {
			t.Fatalf("%d snapshots (%v), want 1", len(kept), err)
		}
		id := follower.config.ID
		c.stop(id)
		for _, process := range []string{"b", "c", "d"} {
			mustRegister(t, leader, process)
		}
		if err := leader.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		follower = c.start(id, c.peers)
		for range snapshot.Retained + 1 {
			if err := <-refused; err == nil || !strings.Contains(err.Error(), "is unreadable") {
				t.Fatalf("a spoilt snapshot was answered with %v", err)
			}
		}
		now, err := follower.config.Storage.snapshots.All()
		if err != nil || len(now) == 0 || now[len(now)-1].ID != kept[0].ID {
			t.Fatalf("the follower keeps %v (%v), want its own snapshot %s", now, err, kept[0].ID)
		}
		close(mended)
		c.eventually("the follower has caught up", func() bool {
			return follower.replica.applied.Load() >= leader.replica.applied.Load()
		})
		report, err := leader.VerifyState(t.Context())
		if err != nil || !report.Agree {
			t.Fatalf("replicas differ: %+v, %v", report, err)
		}
	})
}

func TestClusterStatus_VoterThatNeedsASnapshotLowersTolerance(t *testing.T) {
	simulate(t, func(t *testing.T) {
		mended := make(chan struct{})
		c := newTestCluster(t, 3, func(config *Config) {
			config.TrailingLogs = 1
			config.Transport = spoilingTransport{NetworkTransport: config.Transport.(*raft.NetworkTransport), mended: mended}
		})
		_, id := stopBeyondLog(t, c)
		follower := c.start(id, c.peers)
		c.eventually("the follower knows the leader", func() bool {
			leader, _, _ := follower.Leader()
			return leader != ""
		})
		if status, err := follower.ClusterStatus(t.Context()); err != nil || status.FailureTolerance != 0 {
			t.Errorf("the tolerance is %d (%v), want 0", status.FailureTolerance, err)
		}
		close(mended)
		c.eventually("the cluster tolerates a failure again", func() bool {
			status, err := follower.ClusterStatus(t.Context())
			return err == nil && status.FailureTolerance == 1
		})
	})
}
