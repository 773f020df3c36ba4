package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// `holdfast recover` makes a new cluster of one node out of the state of a lost one. These
// folders, inside the data folder, let it replace all files or none:
const (
	// preparedFolder holds new files that are still being written. Nobody reads it.
	preparedFolder = "recovery.tmp"
	// decidedFolder holds the complete new files, while they take the place of the old
	// ones. No node starts while it is there.
	decidedFolder = "recovery"
	// replacedFolder, inside decidedFolder, gets the old files. In the end it is moved to
	// keptFolder with a number.
	replacedFolder = "before"
	keptFolder     = "before-"
)

// OldState is the state of a cluster that is lost.
type OldState struct {
	// Source is the data folder that the state comes from, nil for a backup.
	Source *Folder
	fsm.Position
	fsm.Counts

	dir     string
	machine *fsm.Machine
	// store is open so that the data folder is locked.
	store store
}

// Tokens returns the tokens that the old cluster accepted. A new cluster does not accept
// them if it begins with a backup, since they may have been revoked later.
func (o *OldState) Tokens() (list []registry.Token) {
	o.machine.Read(func(v fsm.View) { list = v.Tokens() })
	return list
}

// ReadBackup reads the state of a backup. The data folder that it is meant for must
// hold no node's data.
func ReadBackup(dir, path string) (*OldState, error) {
	if _, err := os.Stat(filepath.Join(dir, stableFile)); !errors.Is(err, fs.ErrNotExist) || holds(dir, snapshot.Dir) || holds(dir, logFolder) {
		return nil, fmt.Errorf("data folder %s has data, so nothing was read from the backup: name an empty folder, or leave the backup out to go on with that data", dir)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	o := &OldState{dir: dir, machine: fsm.NewMachine()}
	if err := o.machine.Restore(file); err != nil {
		return nil, fmt.Errorf("%s is no whole backup, take another one: %w", path, err)
	}
	o.look()
	return o, nil
}

// ReadFolder reads the state that the data folder of a stopped node holds: its
// newest snapshot that can be read, and all entries behind it. Some of these may
// never have been committed: nobody can tell.
func ReadFolder(dir string, logger *slog.Logger) (_ *OldState, err error) {
	o := &OldState{dir: dir, machine: fsm.NewMachine()}
	if o.Source, err = OpenFolder(dir); err != nil {
		return nil, err
	}
	if err := o.Source.Close(); err != nil {
		return nil, err
	}
	storage, err := OpenStorage(dir, o.Source.NodeID)
	if err != nil {
		return nil, err
	}
	o.store = storage.store
	if missing, err := readCatchUp(o.store); err != nil || missing != nil {
		if err == nil {
			err = fmt.Errorf("data folder %s has not all entries of the log yet: its node began with an empty one, and its files from before are in %s*. Take that folder, or let the node catch up",
				dir, filepath.Join(dir, keptFolder))
		}
		return nil, errors.Join(err, o.Close())
	}
	if err := o.replay(storage, logger); err != nil {
		return nil, errors.Join(err, o.Close())
	}
	o.look()
	return o, nil
}

func (o *OldState) replay(storage *Storage, logger *slog.Logger) error {
	c := &startCheck{dir: o.dir, nodeID: o.Source.NodeID, snapshots: storage.snapshots, log: storage.store, logger: logger}
	if _, err := c.run(); err != nil {
		return err
	}
	if base := storage.snapshots.Newest(); base != "" {
		_, file, err := storage.snapshots.Open(base)
		if err != nil {
			return err
		}
		if err := errors.Join(o.machine.Restore(file), file.Close()); err != nil {
			return err
		}
	}
	var at uint64
	o.machine.Read(func(v fsm.View) { at = v.Position().Index })
	var entry raft.Log
	for index := max(at+1, o.Source.FirstLogIndex); index <= o.Source.LastLogIndex; index++ {
		if err := storage.store.GetLog(index, &entry); err != nil {
			return fmt.Errorf("entry %d cannot be read: %w", index, err)
		}
		if entry.Type != raft.LogCommand {
			o.machine.Skip(index)
		} else if _, err := o.machine.Apply(index, entry.Term, entry.Data); err != nil {
			return err
		}
	}
	return nil
}

func (o *OldState) look() {
	o.machine.Read(func(v fsm.View) { o.Position, o.Counts = v.Position(), v.Counts() })
}

// Close unlocks the data folder. After Begin it does nothing.
func (o *OldState) Close() error {
	if o.store == nil {
		return nil
	}
	defer func() { o.store = nil }()
	return o.store.Close()
}

// NewCluster describes the new cluster.
type NewCluster struct {
	// Node is its only member.
	Node Peer
	// FencingFloor is a number. Revisions and fencing tokens begin above it.
	FencingFloor uint64
	// ResetClock sets the clock of the state back to this machine's time. Without it a
	// state whose clock is ahead is refused.
	ResetClock bool
}

// Begin founds a new cluster, which begins with the old state. Its only node is the one
// with this data folder. It returns the new cluster's id, and where the old files are
// now, "" if there were none.
func (o *OldState) Begin(next NewCluster, clock Clock) (clusterID, kept string, err error) {
	nowMs := clock.WallMs()
	if o.ClockMs > nowMs+health.MaxClockSkewMs && !next.ResetClock {
		return "", "", fmt.Errorf("the clock of this machine shows %s, and the cluster was at %s already: set it right. If it was the cluster's clock that was wrong: --reset-clock",
			atMs(nowMs), atMs(o.ClockMs))
	}
	first, err := firstNumber(nowMs, max(o.Revision, o.Fencing), next.FencingFloor)
	if err != nil {
		return "", "", err
	}
	prepared := filepath.Join(o.dir, preparedFolder)
	if err := os.RemoveAll(prepared); err != nil {
		return "", "", err
	}
	secret := newID()
	clusterID = clusterIDOf(secret)
	if err := o.write(prepared, secret, next.Node, first, nowMs); err != nil {
		return "", "", err
	}
	failpoint("recover.prepared")
	if err := errors.Join(os.Rename(prepared, filepath.Join(o.dir, decidedFolder)), wal.SyncFolder(o.dir)); err != nil {
		return "", "", err
	}
	failpoint("recover.decided")
	if err := o.Close(); err != nil {
		return "", "", err
	}
	kept, _, err = FinishBeginning(o.dir)
	return clusterID, kept, err
}

func atMs(ms uint64) string { return time.UnixMilli(int64(ms)).UTC().Format(time.RFC3339) }

// write makes a data folder with the first state as its snapshot.
func (o *OldState) write(dir, clusterSecret string, node Peer, first, nowMs uint64) (err error) {
	storage, err := OpenStorage(dir, node.ID)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, storage.Close()) }()
	_, _, instanceID := storage.identity.Self()
	if err := storage.identity.belong(clusterSecret, nil, func() error { return nil }); err != nil {
		return err
	}
	// Nobody can lead in the term of the first state any more.
	if err := storage.store.SetUint64([]byte("CurrentTerm"), 1); err != nil {
		return err
	}
	o.machine.Begin(fsm.Beginning{ClusterID: clusterIDOf(clusterSecret), Member: fsm.Member{NodeID: node.ID, InstanceID: instanceID}, First: first, ClockMs: nowMs, FromBackup: o.Source == nil})
	members := raft.Configuration{Servers: []raft.Server{{Suffrage: raft.Voter, ID: raft.ServerID(node.ID), Address: raftAddress(node.ID, node.Addr)}}}
	_, encoding := raft.NewInmemTransport("")
	sink, err := storage.snapshots.Create(raft.SnapshotVersionMax, 1, 1, members, 1, encoding)
	if err != nil {
		return err
	}
	snapshot.MarkLocal(sink)
	if err := o.machine.Snapshot().Write(sink); err != nil {
		return errors.Join(err, sink.Cancel())
	}
	if err := sink.Close(); err != nil {
		return err
	}
	return errors.Join(writeApplied(dir, applied{}), os.Mkdir(filepath.Join(dir, replacedFolder), 0o750))
}

// FinishBeginning moves the files of decidedFolder to their places, if there is such a
// folder. Each step is one rename, so a call after a crash goes on where the last one
// stopped. kept is the folder that has the old files now, "" if there were none; unfinished
// tells that a `holdfast recover` had been interrupted.
func FinishBeginning(dir string) (kept string, unfinished bool, err error) {
	decided := filepath.Join(dir, decidedFolder)
	replaced := filepath.Join(decided, replacedFolder)
	if _, err := os.Stat(decided); errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	} else if err != nil {
		return "", false, err
	}
	_, err = os.Stat(filepath.Join(decided, restartFile))
	unfinished = err != nil // with restartFile a node has set its log aside, see displaced.go
	// The stable store is the lock of the data folder, so it comes last.
	for _, name := range []string{appliedFile, logFolder, snapshot.Dir, stableFile} {
		if _, err := os.Stat(filepath.Join(decided, name)); errors.Is(err, fs.ErrNotExist) {
			continue // it is in its place
		}
		// An old file that was moved already is never overwritten.
		if _, err := os.Stat(filepath.Join(replaced, name)); errors.Is(err, fs.ErrNotExist) {
			if err := os.Rename(filepath.Join(dir, name), filepath.Join(replaced, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return "", true, err
			}
		}
		failpoint("recover.moved." + name)
		if err := os.Rename(filepath.Join(decided, name), filepath.Join(dir, name)); err != nil {
			return "", true, err
		}
		failpoint("recover.placed." + name)
	}
	if err := wal.SyncFolder(dir); err != nil {
		return "", true, err
	}
	if old, err := os.ReadDir(replaced); err == nil && len(old) > 0 {
		for n := 1; ; n++ {
			kept = filepath.Join(dir, fmt.Sprint(keptFolder, n))
			if _, err := os.Stat(kept); errors.Is(err, fs.ErrNotExist) {
				break
			}
		}
		if err := os.Rename(replaced, kept); err != nil {
			return "", true, err
		}
		failpoint("recover.kept")
	}
	// Renamed first: while a part of decidedFolder is there, the node does not start.
	prepared := filepath.Join(dir, preparedFolder)
	if err := errors.Join(os.RemoveAll(prepared), os.Rename(decided, prepared)); err != nil {
		return "", true, err
	}
	return kept, unfinished, errors.Join(os.RemoveAll(prepared), wal.SyncFolder(dir))
}

// checkBeginning refuses a data folder whose files are being replaced.
func checkBeginning(dir string) error {
	switch _, err := os.Stat(filepath.Join(dir, decidedFolder)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("data folder %s: %w", dir, err)
	}
	if _, err := os.Stat(filepath.Join(dir, decidedFolder, restartFile)); err == nil {
		return fmt.Errorf("data folder %s: its node ended while it set its files aside: start it again, it goes on where it was", dir)
	}
	return fmt.Errorf("data folder %s: `holdfast recover` was interrupted there: run it again, it goes on where it was", dir)
}

// Revisions and fencing tokens of a new cluster begin at numbersPerMs for each millisecond
// since 1970. No cluster gives that many, so the numbers of earlier clusters are below.
const (
	numbersPerMs = 1024
	dayMs        = 24 * 3_600_000
	// beginning2025Ms is a time before the first cluster.
	beginning2025Ms = 1_735_689_600_000
	// maxFirstNumber leaves room below 2^53, above which JSON numbers are not exact.
	maxFirstNumber = 1<<53 - 1<<50
)

// firstNumber returns the number at which revisions and fencing tokens of a new cluster
// begin. held is the greatest one in the old state; the old cluster may have given more
// since, and the new ones must be above these too. The clock says the number, unless the old
// cluster had begun above its clock.
func firstNumber(nowMs, held, floor uint64) (uint64, error) {
	if nowMs < beginning2025Ms {
		return 0, fmt.Errorf("the clock of this machine shows %s: set it right", atMs(nowMs))
	}
	first := max(FirstNumber(nowMs), floor)
	if held+numbersPerMs*dayMs > numbersPerMs*nowMs {
		first = max(first, held+numbersPerMs*(nowMs-beginning2025Ms))
	}
	if first > maxFirstNumber {
		return 0, fmt.Errorf("revisions and fencing tokens would begin at %d, and the most is %d: is --fencing-floor right?", first, uint64(maxFirstNumber))
	}
	return first, nil
}
