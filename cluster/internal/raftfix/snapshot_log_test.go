package raftfix

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"
)

func TestSnapshotLog_GetLog(t *testing.T) {
	for name, test := range map[string]struct {
		snapshot, applied, logged, index uint64
		found                            bool
		term                             uint64
	}{
		"last entry of the snapshot":      {snapshot: 5, applied: 5, index: 5, found: true, term: 2},
		"removed entry":                   {snapshot: 5, applied: 5, index: 6, found: true},
		"compacted entry":                 {snapshot: 5, applied: 5, index: 4},
		"beyond a log with entries":       {snapshot: 5, applied: 5, logged: 6, index: 7},
		"snapshot that is not restored":   {snapshot: 5, applied: 3, logged: 3, index: 5},
		"snapshot of a recovered cluster": {snapshot: 1, applied: 2, logged: 2, index: 1},
	} {
		t.Run(name, func(t *testing.T) {
			log := &SnapshotLog{LogStore: raft.NewInmemStore(), Snapshots: raft.NewInmemSnapshotStore(), Applied: func() uint64 { return test.applied }}
			_, err := log.Snapshots.Create(raft.SnapshotVersionMax, test.snapshot, 2, raft.Configuration{}, 1, nil)
			if err == nil && test.logged > 0 {
				err = log.StoreLogs([]*raft.Log{{Index: test.logged, Term: 2}})
			}
			if err != nil {
				t.Fatal(err)
			}
			var entry raft.Log
			err = log.GetLog(test.index, &entry)
			if !test.found && !errors.Is(err, raft.ErrLogNotFound) || test.found && (err != nil || entry.Term != test.term || entry.Type != Placeholder) {
				t.Errorf("got %+v, %v", entry, err)
			}
		})
	}
}
