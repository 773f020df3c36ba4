package cluster

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/wal"
)

// removalStore is a log of the entries 1 to 200 that records what it is asked to remove.
type removalStore struct {
	raft.LogStore
	removed [][2]uint64
}

func (s *removalStore) LastIndex() (uint64, error) { return 200, nil }

func (s *removalStore) DeleteRange(first, last uint64) error {
	s.removed = append(s.removed, [2]uint64{first, last})
	return nil
}

// tenEntriesEach returns the segments of a removalStore.
func tenEntriesEach() (segments []wal.Segment) {
	for first := uint64(1); first < 200; first += 10 {
		segments = append(segments, wal.Segment{First: first, Last: first + 9, Bytes: mib})
	}
	return segments
}

func TestDeleteRange_RemovesALongPrefixInSteps(t *testing.T) {
	for name, test := range map[string]struct {
		first, last, snapshot uint64
		installed             bool
		want                  [][2]uint64
	}{
		"short compaction":        {3, 30, 150, false, [][2]uint64{{3, 30}}},
		"long compaction":         {3, 100, 150, false, [][2]uint64{{3, 40}, {41, 80}, {81, 100}}},
		"installed snapshot":      {1, 200, 900, true, [][2]uint64{{1, 40}, {41, 80}, {81, 120}, {121, 160}, {161, 200}}},
		"log beyond the snapshot": {1, 200, 80, true, [][2]uint64{{1, 40}, {41, 200}}},
		"conflict":                {1, 200, 150, false, [][2]uint64{{1, 200}}},
	} {
		store := &removalStore{}
		log := &watchedLog{
			LogStore: store, disk: &disk{mu: make(chan struct{}, 1)}, segments: tenEntriesEach,
			removable:    func(last uint64) uint64 { return last },
			snapshotted:  func() (uint64, error) { return test.snapshot, nil },
			checkRemoval: func(_, _ uint64) error { return nil },
		}
		log.replaced.Store(test.installed)
		if err := log.DeleteRange(test.first, test.last); err != nil || !slices.Equal(store.removed, test.want) {
			t.Errorf("%s: removed %v (%v), want %v", name, store.removed, err, test.want)
		}
	}
}
