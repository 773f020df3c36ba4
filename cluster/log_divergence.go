package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/internal/core/retry"
	"github.com/holdfast-registry/holdfast/registry"
)

// An applied entry was committed, so no leader should have a different entry at its index. If one
// does, voters have lost writes that they acknowledged, for example because a data directory was
// rolled back. This node may hold the last copy of those writes, so it sets its files aside and
// follows the leader with an empty log.
//
// Divergence is certain only when Raft is about to truncate applied entries. A request that does
// not match the log proves nothing: it may be a delayed one from a deposed leader.

// ErrDisplaced is reported to [Config.Fatal] when the leader's history has diverged from the
// entries that this node has applied. Close and reopen the node and its storage: it then sets its
// files aside and catches up from the leader.
var ErrDisplaced = errors.New("this node has applied log entries that the cluster has lost")

// lostFile, in a directory of files that were set aside, holds a [registry.LostEntries] that
// describes the entries which the cluster has lost.
const lostFile = "lost.json"

// logEnd identifies the last entry of a log.
type logEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// reaches reports whether e is at least as up to date as other, by Raft's voting rule.
func (e logEnd) reaches(other logEnd) bool {
	return e.Term > other.Term || e.Term == other.Term && e.Index >= other.Index
}

// divergenceCheck keeps Raft from discarding entries that this node has applied.
type divergenceCheck struct {
	*env
	raft    *localRaft
	replica *replica
	log     *watchedLog
}

// checkRemoval returns [ErrDisplaced] if Raft is about to truncate applied entries because they
// conflict with the leader's. Raft removes entries for three reasons:
//
//   - A conflict removes everything from the first mismatch to the end of the log.
//   - Compaction removes a prefix and leaves at least one entry; see [Config.TrailingLogs].
//   - Installing a snapshot removes the whole log, before anything is appended.
func (d *divergenceCheck) checkRemoval(first, last uint64) error {
	end, err := d.log.LastIndex()
	if err != nil || end == 0 || last < end || d.log.replaced.Swap(false) {
		return err
	}
	done := d.replica.lastApplied()
	if first > done.Index {
		return nil
	}
	var common raft.Log
	if err := d.log.GetLog(first-1, &common); err != nil {
		return fmt.Errorf("read last entry shared with the leader: %w", err)
	}
	return d.setAside(done, first, logEnd{common.Term, common.Index})
}

// checkSnapshot returns [ErrDisplaced] if a snapshot from the leader is known not to have the last
// applied entry in its history. If the snapshot is older than that entry, the local log must instead
// have the snapshot's last entry with the same term.
func (d *divergenceCheck) checkSnapshot(term, index uint64, history fsm.History) error {
	var own raft.Log
	if done := d.replica.lastApplied(); done.Index <= index {
		if has, known := history.Has(done.Revision, done.Word); has || !known {
			return nil
		}
	} else if d.log.GetLog(index, &own) != nil || own.Term == term {
		return nil
	}
	return d.otherHistory(logEnd{term, index})
}

// otherHistory sets the log aside although Raft sees no conflict in it, as happens when a term had
// two leaders. committed is a committed entry of the leader's history.
func (d *divergenceCheck) otherHistory(committed logEnd) error {
	return d.log.disk.write("setting the diverged log aside", func() error {
		return d.setAside(d.replica.lastApplied(), 0, committed)
	})
}

// setAside durably arranges for the next start to use an empty log, and then returns
// [ErrDisplaced]. Raft must not write during or after the call. first is the first entry that the
// cluster has lost, or 0 if unknown.
//
// The new log lacks entries that this node acknowledged. agreed is an entry of the leader's log:
// until the new log reaches it, the node votes only for candidates whose log does.
func (d *divergenceCheck) setAside(done applied, first uint64, agreed logEnd) error {
	s := d.config.Storage
	term, err := s.store.GetUint64([]byte("CurrentTerm"))
	if err != nil {
		return err
	}
	lost := registry.LostEntries{
		FirstIndex: first, LastIndex: done.Index, Term: done.Term, Revision: done.Revision,
		FromMs: d.appendedMs(first), ToMs: d.appendedMs(done.Index), LeaderTerm: term, AtMs: d.config.Clock.WallMs(),
	}
	if d.raft.started.Load() {
		lost.Leader = d.raft.leaderID()
	}
	if err := s.prepareEmpty(d.config.ID, lost, agreed); err != nil {
		return fmt.Errorf("set diverged log aside: %w", err)
	}
	failpoint("displaced.prepared")
	if err := errors.Join(os.Rename(filepath.Join(s.dir, preparedDir), filepath.Join(s.dir, decidedDir)), wal.SyncFolder(s.dir)); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s; on restart it will set its files aside and start with an empty log", ErrDisplaced, health.DescribeDivergence(&lost))
}

// appendedMs returns when a leader appended an entry, or 0 if unknown.
func (d *divergenceCheck) appendedMs(index uint64) uint64 {
	var entry raft.Log
	if d.log.GetLog(index, &entry) != nil || entry.AppendedAt.IsZero() {
		return 0
	}
	return uint64(entry.AppendedAt.UnixMilli())
}

// keysOfVoter are the stable store keys that carry over to the empty log, in addition to the term
// of the last vote. The other keys describe the old log and its snapshots.
var keysOfVoter = [][]byte{keyIdentity, keyStart, []byte("CurrentTerm")}

// prepareEmpty stages a data directory with this node's identity and an empty log.
func (s *Storage) prepareEmpty(nodeID string, lost registry.LostEntries, agreed logEnd) error {
	prepared := filepath.Join(s.dir, preparedDir)
	if err := os.RemoveAll(prepared); err != nil {
		return err
	}
	empty, err := OpenStorage(prepared, nodeID)
	if err != nil {
		return err
	}
	for _, key := range keysOfVoter {
		value, getErr := s.store.Get(key)
		if err = errors.Join(err, getErr); err == nil && value != nil {
			err = empty.store.Set(key, value)
		}
	}
	// Write the term of the last vote as if voting anew, so that no second vote is granted in it.
	if voted, getErr := s.store.GetUint64(raftfix.KeyVoteTerm); err == nil && getErr == nil && voted > 0 {
		err = empty.store.SetUint64(raftfix.KeyVoteTerm, voted)
	} else {
		err = errors.Join(err, getErr)
	}
	text, marshalErr := json.Marshal(agreed)
	if err = errors.Join(err, marshalErr); err == nil {
		err = empty.store.Set(keyCatchUp, text)
	}
	if err = errors.Join(err, empty.Close()); err != nil {
		return err
	}
	if text, err = json.MarshalIndent(lost, "", "  "); err != nil {
		return err
	}
	old := filepath.Join(prepared, replacedDir)
	return errors.Join(
		writeApplied(prepared, applied{}),
		os.WriteFile(filepath.Join(prepared, restartFile), nil, 0o600),
		os.Mkdir(old, 0o750),
		os.WriteFile(filepath.Join(old, lostFile), text, 0o600),
		wal.SyncFolder(old), wal.SyncFolder(prepared),
	)
}

// restartFile, in decidedDir, indicates that the next start of the node completes the replacement
// of the files. Without it, `holdfast recover` does.
const restartFile = "at-next-start"

// finishSettingAside replaces the log with an empty one, if the node decided so before it exited.
func finishSettingAside(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, decidedDir, restartFile)); err != nil {
		return nil
	}
	// The stable store doubles as the directory's lock, and is replaced last.
	path := filepath.Join(dir, stableFile)
	if _, err := os.Stat(path); err == nil {
		stable, err := openStable(path, false)
		if err != nil {
			return notOpened(dir, path, err)
		}
		if runtime.GOOS == "windows" {
			stable.Close() // an open file cannot be renamed there
		} else {
			defer stable.Close()
		}
	}
	_, _, err := FinishBeginning(dir)
	return err
}

// lostEntries describes the applied entries that the cluster has lost, one element for each
// directory that was set aside and still exists.
func (s *Storage) lostEntries() (found []registry.LostEntries) {
	// Glob fails only on a malformed pattern.
	paths, _ := filepath.Glob(filepath.Join(s.dir, keptDirPrefix+"*", lostFile))
	for _, path := range paths {
		folder, err := filepath.Abs(filepath.Dir(path))
		if err != nil {
			folder = filepath.Dir(path)
		}
		lost := readLost(folder)
		if lost == nil {
			lost = new(registry.LostEntries) // report the directory regardless
		}
		lost.Folder = folder
		found = append(found, *lost)
	}
	return found
}

// setAsideDirs counts the directories of files that were set aside, by this node or by a recovery.
func (s *Storage) setAsideDirs() uint32 {
	paths, _ := fs.Glob(os.DirFS(s.dir), keptDirPrefix+"*") // it fails only on a malformed pattern
	return uint32(len(paths))
}

// readLost returns the lost entries for which a directory was set aside, or nil.
func readLost(dir string) *registry.LostEntries {
	var lost registry.LostEntries
	text, err := os.ReadFile(filepath.Join(dir, lostFile))
	if err != nil || json.Unmarshal(text, &lost) != nil {
		return nil
	}
	return &lost
}

// watchLost repeats the alarm for as long as a directory with lost entries exists.
func (d *divergenceCheck) watchLost() {
	for open := true; open; open = retry.Sleep(d.living, health.AlarmRepeat) {
		for _, lost := range d.config.Storage.lostEntries() {
			d.alarms.raise(watchdogHistory, "the cluster lost acknowledged writes that this node has preserved: review them with `holdfast inspect`, resubmit what is missing, then delete the directory",
				"histories", health.DescribeDivergence(&lost), "folder", lost.Folder)
		}
	}
}
