package cluster

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// A log entry that a node has applied was committed, so no leader has another one in its
// place. If one has, voters forgot what they had acknowledged: a data folder came back
// from an old copy, for example. This node may be the last to have the lost writes. It
// keeps them, and follows the leader with an empty log.
//
// The node knows this only when raft is about to remove applied entries. A request that does
// not fit the log is no proof: it may be a late one of a leader that was deposed.

// ErrDisplaced is the error with which a node ends when its leader has another history than
// the entries that it has applied. Close it and start it again: it sets its files aside, and
// catches up.
var ErrDisplaced = errors.New("this node has applied log entries that its cluster has lost")

// lostFile is in a folder of files that were set aside, and tells which entries they have
// that the cluster has not. It is a registry.LostEntries.
const lostFile = "lost.json"

// logEnd is where a log ends.
type logEnd struct {
	Term  uint64 `json:"term"`
	Index uint64 `json:"index"`
}

// reaches is how raft compares logs before it votes.
func (e logEnd) reaches(other logEnd) bool {
	return e.Term > other.Term || e.Term == other.Term && e.Index >= other.Index
}

// checkRemoval returns ErrDisplaced if raft is about to remove applied entries because the
// leader has others. It removes entries for three reasons:
//
//   - the leader has others: then all from the first difference to the end of the log;
//   - a snapshot holds them: then from the beginning, and at least one entry stays, see
//     Config.TrailingLogs;
//   - a snapshot from the leader has taken the place of the state: then the whole log, and
//     before anything is appended.
func (n *Node) checkRemoval(first, last uint64) error {
	end, err := n.log.LastIndex()
	if err != nil || end == 0 || last < end || n.log.replaced.Swap(false) {
		return err
	}
	done := n.applied()
	if first > done.Index {
		return nil
	}
	var common raft.Log
	if err := n.log.GetLog(first-1, &common); err != nil {
		return fmt.Errorf("read the last entry that the leader has too: %w", err)
	}
	return n.setAside(done, first, logEnd{common.Term, common.Index})
}

// checkSnapshot returns ErrDisplaced if a snapshot from the leader would take the place of
// applied entries that are not in its history.
func (n *Node) checkSnapshot(term, index uint64, history fsm.History) error {
	end, done := logEnd{term, index}, n.applied()
	if n.inHistoryOf(end, history, done) {
		return nil
	}
	return n.otherHistory(end)
}

// inHistoryOf tells whether the last entry that this node has applied is in the history of
// a snapshot from the leader; if nothing is known, it says yes. A snapshot older than that
// entry cannot tell. Then the node's own log must have the snapshot's last entry with the
// same term.
func (n *Node) inHistoryOf(end logEnd, history fsm.History, done applied) bool {
	if done.Index <= end.Index {
		has, known := history.Has(done.Revision, done.Word)
		return has || !known
	}
	var own raft.Log
	return n.log.GetLog(end.Index, &own) != nil || own.Term == end.Term
}

// otherHistory sets the log aside although raft finds no difference in it, as when a term
// had two leaders. The leader's history has the given entry, which is committed.
func (n *Node) otherHistory(committed logEnd) error {
	return n.log.disk.write("setting the log aside", func() error {
		return n.setAside(n.applied(), 0, committed)
	})
}

// stateReplaced is called when a snapshot from the leader has taken the place of the state.
func (n *Node) stateReplaced(end logEnd) {
	n.log.replaced.Store(true)
	n.logReaches(end)
}

// setAside decides that the next start begins with an empty log, and returns ErrDisplaced
// when that is on the disk. Raft must not write meanwhile, nor afterwards. first is the
// first entry that the cluster has lost, 0 if unknown.
//
// The new log lacks entries that the node has acknowledged. agreed is an entry of the
// leader's log: until the new log reaches it, the node votes only for candidates whose log
// does.
func (n *Node) setAside(done applied, first uint64, agreed logEnd) error {
	s := n.config.Storage
	term, err := s.store.GetUint64([]byte("CurrentTerm"))
	if err != nil {
		return err
	}
	lost := registry.LostEntries{
		FirstIndex: first, LastIndex: done.Index, Term: done.Term, Revision: done.Revision,
		FromMs: n.appendedMs(first), ToMs: n.appendedMs(done.Index), LeaderTerm: term, AtMs: n.config.Clock.WallMs(),
	}
	if n.replica.started.Load() { // before that, Node.raft is not to be looked at
		lost.Leader, _, _ = n.Leader()
	}
	if err := s.prepareEmpty(n.config.ID, lost, agreed); err != nil {
		return fmt.Errorf("set the log aside, which has entries that the cluster has lost: %w", err)
	}
	failpoint("displaced.prepared")
	if err := errors.Join(os.Rename(filepath.Join(s.dir, preparedFolder), filepath.Join(s.dir, decidedFolder)), wal.SyncFolder(s.dir)); err != nil {
		return err
	}
	return fmt.Errorf("%w: %s. It keeps its files, and begins with an empty log when it is started again", ErrDisplaced, health.DescribeDivergence(&lost))
}

// appendedMs is when a leader appended an entry, 0 if unknown.
func (n *Node) appendedMs(index uint64) uint64 {
	var entry raft.Log
	if n.log.GetLog(index, &entry) != nil || entry.AppendedAt.IsZero() {
		return 0
	}
	return uint64(entry.AppendedAt.UnixMilli())
}

// keysOfVoter are the keys of the stable store that the node keeps when it begins with an
// empty log, besides the term of its vote. Other keys describe the old log and its snapshots.
var keysOfVoter = [][]byte{keyIdentity, keyStart, []byte("CurrentTerm")}

// prepareEmpty makes a data folder of the same node without a log.
func (s *Storage) prepareEmpty(nodeID string, lost registry.LostEntries, agreed logEnd) error {
	prepared := filepath.Join(s.dir, preparedFolder)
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
	// The term of the last vote is written as for a new vote, so that nobody gets another one
	// in that term.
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
	old := filepath.Join(prepared, replacedFolder)
	return errors.Join(
		writeApplied(prepared, applied{}),
		os.WriteFile(filepath.Join(prepared, restartFile), nil, 0o600),
		os.Mkdir(old, 0o750),
		os.WriteFile(filepath.Join(old, lostFile), text, 0o600),
		wal.SyncFolder(old), wal.SyncFolder(prepared),
	)
}

// restartFile, in decidedFolder, tells that the next start of the node moves the new files
// to their places. Without it `holdfast recover` does.
const restartFile = "at-next-start"

// finishSettingAside puts an empty log in the place of the old one, if the node has decided
// that before it ended.
func finishSettingAside(dir string) error {
	if _, err := os.Stat(filepath.Join(dir, decidedFolder, restartFile)); err != nil {
		return nil
	}
	// Whoever has this file open uses the folder. It is the last to be replaced.
	path := filepath.Join(dir, stableFile)
	if _, err := os.Stat(path); err == nil {
		stable, err := openStable(path, false)
		if err != nil {
			return notOpened(dir, path, err)
		}
		defer stable.Close()
	}
	_, _, err := FinishBeginning(dir)
	return err
}

// lostEntries are the entries that this node had applied and the cluster has lost, as long
// as the folders are there that were set aside for them.
func (s *Storage) lostEntries() (found []registry.LostEntries) {
	// The pattern is sound, and there is no other error.
	paths, _ := filepath.Glob(filepath.Join(s.dir, keptFolder+"*", lostFile))
	for _, path := range paths {
		folder, err := filepath.Abs(filepath.Dir(path))
		if err != nil {
			folder = filepath.Dir(path)
		}
		lost := readLost(folder)
		if lost == nil {
			lost = new(registry.LostEntries) // the folder counts all the same
		}
		lost.Folder = folder
		found = append(found, *lost)
	}
	return found
}

// readLost returns the lost entries for which a folder was set aside, nil for none.
func readLost(dir string) *registry.LostEntries {
	var lost registry.LostEntries
	text, err := os.ReadFile(filepath.Join(dir, lostFile))
	if err != nil || json.Unmarshal(text, &lost) != nil {
		return nil
	}
	return &lost
}

// watchLost raises the alarm as long as there are folders with lost entries.
func (n *Node) watchLost() {
	for {
		for _, lost := range n.config.Storage.lostEntries() {
			n.alarm(watchdogHistory, "acknowledged writes are lost, and this node has kept them: `holdfast inspect` shows them. Write again what is missing, then delete the folder",
				"histories", health.DescribeDivergence(&lost), "folder", lost.Folder)
		}
		select {
		case <-n.closing:
			return
		case <-time.After(health.AlarmRepeat):
		}
	}
}
