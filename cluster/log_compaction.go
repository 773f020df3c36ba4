package cluster

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/registry"
)

// markDistance is the number of entries that share one sizeMark.
const markDistance = 64

// logSizes tracks the sizes of the entries, so that the log retained after a snapshot can be limited
// in bytes. An entry count alone is a poor limit, since entries range from a hundred bytes to over
// 512 KiB.
type logSizes struct {
	mu sync.Mutex
	// total is the size of all entries so far.
	total uint64
	last  uint64
	marks []sizeMark
	// most is the maximum number of trailing entries. Marks for older entries are dropped.
	most uint64
}

// sizeMark records the running total before the entry at index.
type sizeMark struct {
	index, before uint64
}

// add records an entry. A repeated index means that Raft has truncated the log from there, so the
// marks of the removed entries are dropped. That includes a mark which also covers earlier entries,
// since their individual sizes are unknown.
func (s *logSizes) add(index, bytes uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for index <= s.last && len(s.marks) > 0 && s.marks[len(s.marks)-1].index+markDistance > index {
		s.total = s.marks[len(s.marks)-1].before
		s.marks = s.marks[:len(s.marks)-1]
	}
	if len(s.marks) == 0 || index >= s.marks[len(s.marks)-1].index+markDistance {
		s.marks = append(s.marks, sizeMark{index, s.total})
	}
	s.total += bytes
	s.last = index
	// Drop half of the marks at a time, to amortize the copy.
	if old := len(s.marks) / 2; old > 0 && s.marks[old].index+s.most < index {
		s.marks = append(s.marks[:0], s.marks[old:]...)
	}
}

// addStored records the log found at startup, whose sizes are known only by segment.
func (s *logSizes) addStored(segments []wal.Segment) {
	for _, segment := range segments {
		s.add(segment.First, segment.Bytes)
	}
	if len(segments) > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.last = max(s.last, segments[len(segments)-1].Last)
	}
}

// within returns how many of the last entries fit into the given number of bytes. known is false if
// all recorded entries fit, since earlier ones might fit too.
func (s *logSizes) within(bytes uint64) (entries uint64, known bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, mark := range s.marks {
		if s.total-mark.before <= bytes {
			return s.last - mark.index + 1, i > 0
		}
	}
	return 0, len(s.marks) > 0
}

// snapshotter takes the snapshots that compact the log, and verifies the retained ones.
type snapshotter struct {
	*env
	raft    *localRaft
	replica *replica
	log     *watchedLog
	// verifyNow wakes watchSnapshots, because a follower may need the snapshot that Raft cannot read.
	verifyNow chan struct{}
	// turn serializes take. It is a channel with one slot, so that a wait for it can be canceled.
	turn chan struct{}

	// taking counts the snapshots that are being taken or have been announced to the other members.
	taking atomic.Int32
	// These hold the last result of chooseSpacing. shortBytes is the disk space that it missed.
	dueBytes, shortBytes atomic.Uint64
	keepsPrevious        atomic.Bool
}

// trailing returns the number of entries to retain after a snapshot.
func (s *snapshotter) trailing() uint64 {
	most := s.config.TrailingLogs
	entries, known := s.log.sizes.within(s.config.Limits.TrailingBytes)
	if !known {
		return most
	}
	// Sizes are known only for groups of markDistance entries, so retain at least one group.
	return min(most, max(entries, markDistance))
}

// TakeSnapshot implements [registry.Admin].
func (n *Node) TakeSnapshot(ctx context.Context) error {
	defer n.leader.answer(ctx, nil)
	return n.snapshots.take(ctx)
}

// take waits for a snapshot until ctx is done, the node closes, or an hour has passed.
func (s *snapshotter) take(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Hour)
	defer cancel()
	// After a disk failure, Raft's goroutine for snapshots can exit without responding.
	stop := context.AfterFunc(s.living, cancel)
	defer stop()
	failed := func(err error) error {
		return registry.Errorf(registry.CodeInternal, registry.Fields{}, "node %s failed to take a snapshot: %v", s.config.ID, err)
	}
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return failed(ctx.Err())
	}
	done := make(chan error, 1)
	go func() {
		// The turn outlasts a caller that gives up, so that requests do not pile up behind a hung disk.
		defer func() { <-s.turn }()
		done <- s.request()
	}()
	select {
	case err := <-done:
		if err != nil {
			return failed(err)
		}
		return nil
	case <-ctx.Done():
		return failed(ctx.Err())
	}
}

// request has Raft take a snapshot. It blocks without a limit, even before Raft accepts the request.
func (s *snapshotter) request() error {
	// Raft would write the same state again, and fail if it did so within the same millisecond,
	// because a snapshot is named after its last entry and the time.
	if kept, err := s.config.Storage.snapshots.List(); err == nil && len(kept) > 0 && kept[0].Index == s.replica.applied.Load() {
		return nil
	}
	s.taking.Add(1)
	defer s.taking.Add(-1)
	err := s.raft.Snapshot().Error()
	if errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return nil
	}
	return err
}

// removable limits a compaction that Raft has chosen, and returns the last entry to remove.
func (s *snapshotter) removable(last uint64) uint64 {
	if !s.keepsPrevious.Load() {
		return last
	}
	kept, err := s.config.Storage.snapshots.List()
	if err != nil || len(kept) < 2 {
		return last
	}
	return min(last, kept[1].Index)
}

// writeFailed raises an alarm. The node keeps serving, but its log is not compacted.
func (s *snapshotter) writeFailed(err error) {
	s.alarms.raise(watchdogWrite, "failed to write snapshot: free up space on the disk or repair it; until then the log and the restart time keep growing",
		"error", err, "log_bytes", s.replica.growth.bytes())
}
