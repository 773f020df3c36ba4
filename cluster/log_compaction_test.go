package cluster

import (
	"bytes"
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/registry"
)

func TestLogSizes_TrackTrailingBytes(t *testing.T) {
	s := logSizes{most: 10_000}
	if entries, known := s.within(1 << 30); known {
		t.Fatalf("%d entries of an empty log", entries)
	}
	const small, large = 100, 1 << 20
	index := uint64(1)
	add := func(count int, size uint64) {
		for range count {
			s.add(index, size)
			index++
		}
	}
	add(5000, small)
	if entries, known := s.within(1 << 30); known {
		t.Fatalf("all %d entries fit, and the ones before them are not known", entries)
	}
	check := func(bytes, least, most uint64) {
		t.Helper()
		entries, known := s.within(bytes)
		if !known || entries < least || entries > most {
			t.Errorf("%d entries hold %d bytes (%v), want %d to %d", entries, bytes, known, least, most)
		}
	}
	check(1000*small, 1000-markDistance, 1000)
	add(640, large)
	check(320*large, 320-markDistance, 320)
	check(640*large+1000*small, 1640-markDistance, 1640)
	// A new leader replaces the last 640 entries with smaller ones.
	index -= 640
	add(640, small)
	check(1000*small, 1000-2*markDistance, 1000+2*markDistance)
	add(100_000, small)
	if marks := uint64(len(s.marks)); marks > 3*s.most/markDistance {
		t.Errorf("%d marks are kept for %d entries", marks, s.most)
	}
	check(9000*small, 9000-markDistance, 9000)
}

// TestCompaction_LimitsTrailingBytes writes entries of 100 KiB, for which the byte limit is
// far stricter than the limit on entries.
func TestCompaction_LimitsTrailingBytes(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const entryBytes, limit, count = 100 << 10, 10 << 20, 400
		c := newTestCluster(t, 1, func(config *Config) {
			config.Limits.TrailingBytes = limit
			// This determines the watchdog's polling interval.
			config.Limits.Append = 40 * time.Second
		})
		n := c.leader()
		mustRegister(t, n, "p")
		payload := registry.JSON(fmt.Sprintf("%q", bytes.Repeat([]byte("x"), entryBytes)))
		for range count {
			if _, err := n.AppendEvent(t.Context(), "p", registry.ProcessEventAppendRequest{EventType: "note", Payload: payload}, nil); err != nil {
				t.Fatal(err)
			}
		}
		c.eventually("raft knows the bound", func() bool { return n.raft.ReloadableConfig().TrailingLogs == n.snapshots.trailing() })
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		first, err := n.config.Storage.LogStore.FirstIndex()
		if err != nil {
			t.Fatal(err)
		}
		last, err := n.config.Storage.LogStore.LastIndex()
		if err != nil {
			t.Fatal(err)
		}
		if kept := last - first + 1; kept > 2*limit/entryBytes || kept < limit/entryBytes/4 {
			t.Errorf("%d entries of %d KiB stay behind the snapshot, %d MiB may", kept, entryBytes>>10, limit>>20)
		}
	})
}

// TestCompaction_IdleFollowerDoesNotRewriteSnapshot counts the snapshots of a follower
// whose log was emptied by installing the leader's snapshot.
func TestCompaction_IdleFollowerDoesNotRewriteSnapshot(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 3, func(config *Config) {
			config.TrailingLogs, config.SnapshotEntries, config.SnapshotInterval = 1, 8, 10*time.Millisecond
		})
		leader := c.leader()
		id := c.others(leader)[0].config.ID
		c.stop(id)
		for i := range 8 {
			mustRegister(t, leader, fmt.Sprint("p", i))
		}
		if err := leader.TakeSnapshot(t.Context()); err != nil {
			t.Fatal(err)
		}
		follower := c.start(id, c.peers)
		c.eventually("it has caught up", func() bool { return follower.replica.applied.Load() >= leader.replica.applied.Load() })
		snapshots := follower.config.Storage.snapshots
		got := snapshots.Newest()
		time.Sleep(200 * time.Millisecond) // ten looks or more
		if now := snapshots.Newest(); now != got {
			t.Errorf("it got the snapshot %s, and wrote %s while nothing happened", got, now)
		}
		for i := range 10 {
			mustRegister(t, leader, fmt.Sprint("q", i))
		}
		c.eventually("a snapshot of new entries is written", func() bool { return snapshots.Newest() != got })
	})
}

// Raft takes a request only between two snapshots, so the second call here cannot even be submitted.
func TestTakeSnapshot_KeepsItsDeadlineWhileTheDiskHangs(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newTestCluster(t, 1, nil)
		n := c.leader()
		mustRegister(t, n, "p")
		hung, repair := context.WithTimeout(t.Context(), patience)
		defer repair()
		n.config.Storage.snapshots.Failpoint = func(string) { <-hung.Done() }
		for _, id := range []string{"first", "second"} {
			mustRegister(t, n, id)
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			err := n.TakeSnapshot(ctx)
			cancel()
			if err == nil || hung.Err() != nil {
				t.Fatalf("the %s call returned %v, want an error while the disk still hangs", id, err)
			}
		}
		repair()
		if err := n.TakeSnapshot(t.Context()); err != nil {
			t.Errorf("after the repair: %v", err)
		}
	})
}

func TestLogSizes_CountTheLogFoundAtStartup(t *testing.T) {
	s := logSizes{most: 10_000}
	s.addStored([]wal.Segment{{First: 1, Last: 100, Bytes: mib}, {First: 101, Last: 200, Bytes: mib}, {First: 201, Last: 250, Bytes: mib / 2}})
	if entries, known := s.within(2 * mib); !known || entries != 150 {
		t.Errorf("%d entries fit (%v), want the 150 of the last two segments", entries, known)
	}
}
