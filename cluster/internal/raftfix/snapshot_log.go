package raftfix

import (
	"errors"
	"io"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// SnapshotLog lets a follower continue after a snapshot from the leader (hashicorp/raft issue 697).
//
// Raft empties the log when it installs a snapshot, but remembers the old last entry until the next
// append. If that entry is not before the snapshot's, Raft looks for the entries in between, rejects
// every append, and is sent the snapshot forever. It also cannot match an append against the
// snapshot's last entry once the log has later ones.
type SnapshotLog struct {
	raft.LogStore
	Snapshots raft.SnapshotStore
	// Applied returns the index of the last entry in the state machine.
	Applied func() uint64

	// removed is the last entry before the log was last emptied.
	removed atomic.Pointer[raft.Log]
}

// Placeholder is the type of the entries that [SnapshotLog.GetLog] generates. They must not be sent.
const Placeholder raft.LogType = 255

// IsMonotonic implements [raft.MonotonicLogStore], so that Raft empties the log.
func (l *SnapshotLog) IsMonotonic() bool { return true }

// GetLog implements [raft.LogStore]. It generates two kinds of missing entries, of which Raft reads
// only the term. The last entry of a restored snapshot has its real term. The removed entries after
// it have term 0, so that they conflict with any leader's and are overwritten.
func (l *SnapshotLog) GetLog(index uint64, log *raft.Log) error {
	missing := l.LogStore.GetLog(index, log)
	if !errors.Is(missing, raft.ErrLogNotFound) {
		return missing
	}
	if index > l.Applied() {
		if last, err := l.LastIndex(); err != nil || last > 0 {
			return missing
		}
		*log = raft.Log{Index: index, Type: Placeholder}
		return nil
	}
	// A leader would read entry 1 in order to send it, since there is no previous one to miss.
	if retained, err := l.Snapshots.List(); err == nil && len(retained) > 0 && retained[0].Index == index && index > 1 {
		*log = raft.Log{Index: index, Term: retained[0].Term, Type: Placeholder}
		return nil
	}
	return missing
}

// DeleteRange implements [raft.LogStore].
func (l *SnapshotLog) DeleteRange(first, last uint64) error {
	var entry raft.Log
	if end, err := l.LastIndex(); err == nil && last == end && l.LogStore.GetLog(last, &entry) == nil {
		l.removed.Store(&raft.Log{Index: entry.Index, Term: entry.Term})
	}
	return l.LogStore.DeleteRange(first, last)
}

// StoreLogs implements [raft.LogStore].
func (l *SnapshotLog) StoreLogs(logs []*raft.Log) error {
	l.removed.Store(nil)
	return l.LogStore.StoreLogs(logs)
}

// Intercept adjusts a peer's request before Raft sees it, or responds to it and returns true. term
// is this node's current term.
func (l *SnapshotLog) Intercept(rpc *raft.RPC, term uint64) (responded bool) {
	switch request := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		// At the index that it remembers, Raft compares with the remembered term instead of the log.
		if removed := l.removed.Load(); removed != nil && removed.Index == request.PrevLogEntry && l.has(request.PrevLogEntry, request.PrevLogTerm) {
			request.PrevLogTerm = removed.Term
		}
		if first, err := l.FirstIndex(); err == nil && 0 < request.PrevLogEntry && request.PrevLogEntry < first {
			rpc.Command = l.withoutKnownEntries(*request)
		}
	case *raft.InstallSnapshotRequest:
		// The entries after a matching one may have been acknowledged, so the log must be retained
		// (Raft paper, figure 13). A leader of a later term tries again after its heartbeat.
		if l.has(request.LastLogIndex, request.LastLogTerm) || l.matchedUpTo(request.Term) >= request.LastLogIndex {
			_, err := io.Copy(io.Discard, rpc.Reader)
			rpc.Respond(&raft.InstallSnapshotResponse{Term: term, Success: request.Term == term}, err)
			return true
		}
	}
	return false
}

// withoutKnownEntries makes a request that begins among the compacted entries begin after the last
// entry instead, if the log is known to match the leader's.
func (l *SnapshotLog) withoutKnownEntries(request raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	if last := l.matchedUpTo(request.Term); last > request.PrevLogEntry {
		request.Entries = request.Entries[min(last-request.PrevLogEntry, uint64(len(request.Entries))):]
		request.PrevLogEntry, request.PrevLogTerm = last, request.Term
	}
	return &request
}

// matchedUpTo returns the last index if that entry is of the given term, or else 0. The log is then
// a prefix of the log of that term's leader, including the entries that can no longer be compared.
func (l *SnapshotLog) matchedUpTo(term uint64) uint64 {
	last, err := l.LastIndex()
	last = max(last, l.Applied())
	if err != nil || !l.has(last, term) {
		return 0
	}
	return last
}

func (l *SnapshotLog) has(index, term uint64) bool {
	var entry raft.Log
	return l.GetLog(index, &entry) == nil && entry.Term == term
}
