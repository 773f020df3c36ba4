package raftfix

import (
	"bytes"
	"errors"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/holdfast-registry/holdfast/internal/core/simhook"
)

// KeyVoteTerm and KeyVoteCandidate are the keys under which Raft stores its last vote.
var KeyVoteTerm, KeyVoteCandidate = []byte("LastVoteTerm"), []byte("LastVoteCand")

// noCandidate is the candidate of every vote on disk. It is not a valid node ID.
var noCandidate = []byte{0}

// StableStore is a [raft.StableStore] in which a vote is a single atomic write.
//
// Raft writes a vote in two steps, the term first. A node that crashed in between would restart
// with the candidate of an earlier vote under the new term, and grant that candidate its vote
// without comparing logs (hashicorp/raft issue 661). StableStore therefore persists only the term
// and keeps the candidate in memory. After a restart the node rejects every vote request for that
// term. This costs no election, since a candidate asks only once per term.
type StableStore struct {
	BoltStore
	// candidate is the node that this process last voted for. Only Raft's main loop accesses it.
	candidate []byte
}

var _ raft.StableStore = (*StableStore)(nil)

// Get implements [raft.StableStore]. It returns nil for a missing key.
func (s *StableStore) Get(key []byte) ([]byte, error) {
	value, err := s.BoltStore.Get(key)
	if bytes.Equal(key, KeyVoteCandidate) && value != nil {
		// An older version may have stored a candidate, possibly that of an earlier vote.
		if value = s.candidate; value == nil {
			value = noCandidate
		}
	}
	return value, unlessMissing(err)
}

// Set implements [raft.StableStore].
func (s *StableStore) Set(key, value []byte) error {
	if bytes.Equal(key, KeyVoteCandidate) {
		s.candidate = value
		return nil
	}
	return s.BoltStore.Set(key, value)
}

// GetUint64 implements [raft.StableStore]. It returns 0 for a missing key.
func (s *StableStore) GetUint64(key []byte) (uint64, error) {
	value, err := s.BoltStore.GetUint64(key)
	return value, unlessMissing(err)
}

// SetUint64 implements [raft.StableStore].
func (s *StableStore) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, KeyVoteTerm) {
		stored, err := s.BoltStore.Get(KeyVoteCandidate)
		if unlessMissing(err) != nil {
			return err
		}
		if !bytes.Equal(stored, noCandidate) {
			if err := s.BoltStore.Set(KeyVoteCandidate, noCandidate); err != nil {
				return err
			}
		}
		s.candidate = nil
	}
	return s.BoltStore.SetUint64(key, value)
}

// BoltStore is the file of a [StableStore]. A simulation can interrupt each of its writes.
type BoltStore struct {
	*raftboltdb.BoltStore
	Path string
}

// Set implements [raft.StableStore].
func (b BoltStore) Set(key, value []byte) error {
	return simhook.Write(b.Path, string(key), func() error { return b.BoltStore.Set(key, value) })
}

// SetUint64 implements [raft.StableStore].
func (b BoltStore) SetUint64(key []byte, value uint64) error {
	return simhook.Write(b.Path, string(key), func() error { return b.BoltStore.SetUint64(key, value) })
}

func unlessMissing(err error) error {
	if errors.Is(err, raftboltdb.ErrKeyNotFound) {
		return nil
	}
	return err
}
