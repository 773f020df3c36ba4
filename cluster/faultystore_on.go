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

// testStore makes a store that syncs badly when it is told to.
func testStore(s store) store { return &faultyStore{store: s} }

// faultyStore is a store on a disk whose sync hangs or fails. It passes the
// points store.sync.before and store.sync.after at every write, and fails there with an
// error of the disk when one of them is armed with a word before its name:
//
//	fail   every time
//	once   the first time only: the disk is well again, as far as it says
//
// A write that failed before is not in the store. One that failed after is: both are possible
// when a sync fails. Reads never fail.
type faultyStore struct {
	store

	mu sync.Mutex
	// struck is the point that failed once, as long as it is armed.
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

// pass returns the step of passing a point.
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
