//go:build failpoints

package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"syscall"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
)

// testStore wraps a store so that failpoints can make its syncs fail.
func testStore(s store) store { return &faultyStore{store: s} }

// faultyStore simulates a disk whose syncs hang or fail. Every write passes the failpoints
// store.sync.before and store.sync.after, and returns an I/O error at one that is armed with a
// prefix:
//
//   - "fail" fails every time.
//   - "once" fails the first time, after which the disk appears healthy.
//
// A write that fails at the first point is not stored, and one that fails at the second is; a real
// sync failure can have either outcome. Reads never fail.
type faultyStore struct {
	store

	mu sync.Mutex
	// struck is the failpoint that has fired once, for as long as it stays armed.
	struck string
}

func (s *faultyStore) StoreLog(log *raft.Log) error {
	return s.write(func() error { return s.store.StoreLog(log) })
}

func (s *faultyStore) StoreLogs(logs []*raft.Log) error {
	return s.write(func() error { return s.store.StoreLogs(logs) })
}

func (s *faultyStore) DeleteRange(first, last uint64) error {
	return s.write(func() error { return s.store.DeleteRange(first, last) })
}

func (s *faultyStore) Set(key, value []byte) error {
	if bytes.Equal(key, raftfix.KeyVoteCandidate) {
		failpoint("vote.half")
		defer failpoint("vote.after")
	}
	return s.write(func() error { return s.store.Set(key, value) })
}

func (s *faultyStore) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, raftfix.KeyVoteTerm) {
		failpoint("vote.before")
	}
	return s.write(func() error { return s.store.SetUint64(key, value) })
}

func (s *faultyStore) write(do func() error) error {
	for _, step := range []func() error{s.pass("store.sync.before"), do, s.pass("store.sync.after")} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// pass returns a function that passes the given failpoint.
func (s *faultyStore) pass(point string) func() error {
	return func() error {
		failpoint(point)
		s.mu.Lock()
		defer s.mu.Unlock()
		armed := armedFailpoints()
		once := slices.Contains(armed, "once "+point)
		if !once && s.struck == point {
			s.struck = ""
		}
		if !slices.Contains(armed, "fail "+point) && (!once || s.struck == point) {
			return nil
		}
		if once {
			s.struck = point
		}
		return fmt.Errorf("failpoint %s: sync: %w", point, syscall.EIO)
	}
}
