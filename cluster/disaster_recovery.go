package cluster

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/internal/health"
	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/fsm"
	"github.com/holdfast-registry/holdfast/registry"
)

// `holdfast recover` creates a new single-node cluster from the state of a lost one. These
// subdirectories of the data directory make the replacement of its files atomic.
const (
	// preparedDir holds new files that are still being written. It is never read.
	preparedDir = "recovery.tmp"
	// decidedDir holds the complete new files while they replace the old ones. No node starts while
	// it exists.
	decidedDir = "recovery"
	// replacedDir, inside decidedDir, receives the old files. It is finally renamed to
	// keptDirPrefix plus a number.
	replacedDir   = "before"
	keptDirPrefix = "before-"
)

// OldState is the state of a lost cluster, loaded for disaster recovery.
type OldState struct {
	// Source is the data directory that the state was read from, or nil for a backup.
	Source *Folder
	fsm.Position
	fsm.Counts

	dir     string
	machine *fsm.Machine
	// store is held open to lock the data directory.
	store store
}

// Tokens returns the access tokens of the old cluster. A cluster restored from a backup does not
// accept them, since they may have been revoked after the backup was taken.
func (o *OldState) Tokens() (list []registry.Token) {
	o.machine.Read(func(v fsm.View) { list = v.Tokens() })
	return list
}

// Values returns the large values that the processes refer to.
func (o *OldState) Values() (list []fsm.Value) {
	o.machine.Read(func(v fsm.View) { list = slices.Collect(v.Values()) })
	return list
}

// Read calls read with the state.
func (o *OldState) Read(read func(fsm.View)) { o.machine.Read(read) }

// ReadBackup loads the backup at path, to be restored into dir. That directory must not contain a
// node's data.
func ReadBackup(dir, path string) (*OldState, error) {
	if _, err := os.Stat(filepath.Join(dir, stableFile)); !errors.Is(err, fs.ErrNotExist) || holds(dir, snapshot.Dir) || holds(dir, logDir) {
		return nil, fmt.Errorf("data directory %s already has data, so the backup was not read: specify an empty directory, or omit the backup to recover from the existing data", dir)
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	o := &OldState{dir: dir, machine: fsm.NewMachine()}
	if err := o.machine.Restore(file); err != nil {
		return nil, fmt.Errorf("%s is not a complete backup, use another one: %w", path, err)
	}
	o.look()
	return o, nil
}

// ReadFolder loads the state from the data directory of a stopped node: its newest readable
// snapshot and all later log entries. Some of those entries may never have been committed, which is
// impossible to determine.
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
			err = fmt.Errorf("data directory %s has an incomplete log, because its node restarted with an empty one and set its files aside in %s*: recover from that directory, or let the node catch up",
				dir, filepath.Join(dir, keptDirPrefix))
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
	o.look()
	var entry raft.Log
	for index := max(o.Index+1, o.Source.FirstLogIndex); index <= o.Source.LastLogIndex; index++ {
		if err := storage.store.GetLog(index, &entry); err != nil {
			return fmt.Errorf("read log entry %d: %w", index, err)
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

// Close unlocks the data directory. It does nothing after [OldState.Begin].
func (o *OldState) Close() error {
	if o.store == nil {
		return nil
	}
	defer func() { o.store = nil }()
	return o.store.Close()
}

// NewCluster configures the cluster that [OldState.Begin] creates.
type NewCluster struct {
	// Node is its only member.
	Node Peer
	// FencingFloor is a lower bound for the new cluster's revisions and fencing tokens.
	FencingFloor uint64
	// ResetClock sets the cluster's clock back to this machine's time. Without it, a state whose
	// clock is ahead is rejected.
	ResetClock bool
	// Version is that of this program.
	Version string
}

// Begin turns the data directory into the only member of a new cluster that starts from the old
// state. It returns the new cluster ID and the directory that now holds the old files, or "" if
// there were none.
func (o *OldState) Begin(next NewCluster, clock Clock) (clusterID, kept string, err error) {
	nowMs := clock.WallMs()
	if o.ClockMs > nowMs+health.MaxClockSkewMs && !next.ResetClock {
		return "", "", fmt.Errorf("this machine's clock shows %s, but the cluster clock had reached %s: correct this machine's clock or, if the cluster clock was wrong, pass --reset-clock",
			health.FormatMs(nowMs), health.FormatMs(o.ClockMs))
	}
	first, err := firstNumber(nowMs, max(o.Revision, o.Fencing), next.FencingFloor)
	if err != nil {
		return "", "", err
	}
	prepared := filepath.Join(o.dir, preparedDir)
	if err := os.RemoveAll(prepared); err != nil {
		return "", "", err
	}
	secret := newID()
	clusterID = clusterIDOf(secret)
	if err := o.write(prepared, secret, next, first, nowMs); err != nil {
		return "", "", err
	}
	failpoint("recover.prepared")
	if err := errors.Join(os.Rename(prepared, filepath.Join(o.dir, decidedDir)), wal.SyncFolder(o.dir)); err != nil {
		return "", "", err
	}
	failpoint("recover.decided")
	if err := o.Close(); err != nil {
		return "", "", err
	}
	kept, _, err = FinishBeginning(o.dir)
	return clusterID, kept, err
}

// write creates a data directory whose snapshot is the initial state.
func (o *OldState) write(dir, clusterSecret string, next NewCluster, first, nowMs uint64) (err error) {
	node := next.Node
	storage, err := OpenStorage(dir, node.ID)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, storage.Close()) }()
	_, _, instanceID := storage.identity.Self()
	if err := storage.identity.belong(clusterSecret, nil, func() error { return nil }); err != nil {
		return err
	}
	// Use up the snapshot's term, so that no leader is elected in it.
	if err := storage.store.SetUint64([]byte("CurrentTerm"), 1); err != nil {
		return err
	}
	o.machine.Begin(fsm.Beginning{
		ClusterID: clusterIDOf(clusterSecret), Member: fsm.Member{NodeID: node.ID, InstanceID: instanceID},
		First: first, ClockMs: nowMs, FromBackup: o.Source == nil, Version: next.Version, LeaseToken: newID(),
	})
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
	return errors.Join(writeApplied(dir, applied{}), os.Mkdir(filepath.Join(dir, replacedDir), 0o750))
}

// FinishBeginning completes a pending replacement of the files in a data directory, if there is
// one. Each step is a single rename, so a call after a crash resumes where the last one stopped.
// kept is the directory that holds the old files, or "" if there were none. unfinished reports that
// a `holdfast recover` had been interrupted.
func FinishBeginning(dir string) (kept string, unfinished bool, err error) {
	decided := filepath.Join(dir, decidedDir)
	replaced := filepath.Join(decided, replacedDir)
	if _, err := os.Stat(decided); errors.Is(err, fs.ErrNotExist) {
		return "", false, nil
	} else if err != nil {
		return "", false, err
	}
	_, err = os.Stat(filepath.Join(decided, restartFile))
	unfinished = err != nil // restartFile means a log was set aside; see log_divergence.go
	// The stable store is the data directory's lock, so it is replaced last.
	for _, name := range []string{appliedFile, logDir, snapshot.Dir, stableFile} {
		if _, err := os.Stat(filepath.Join(decided, name)); errors.Is(err, fs.ErrNotExist) {
			continue // already moved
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
			kept = filepath.Join(dir, fmt.Sprint(keptDirPrefix, n))
			if _, err := os.Stat(kept); errors.Is(err, fs.ErrNotExist) {
				break
			}
		}
		if err := os.Rename(replaced, kept); err != nil {
			return "", true, err
		}
		failpoint("recover.kept")
	}
	// Rename before deleting, since the node does not start while any part of decidedDir exists.
	prepared := filepath.Join(dir, preparedDir)
	if err := errors.Join(os.RemoveAll(prepared), os.Rename(decided, prepared)); err != nil {
		return "", true, err
	}
	return kept, unfinished, errors.Join(os.RemoveAll(prepared), wal.SyncFolder(dir))
}

// checkBeginning rejects a data directory whose files are being replaced.
func checkBeginning(dir string) error {
	switch _, err := os.Stat(filepath.Join(dir, decidedDir)); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return fmt.Errorf("data directory %s: %w", dir, err)
	}
	if _, err := os.Stat(filepath.Join(dir, decidedDir, restartFile)); err == nil {
		return fmt.Errorf("data directory %s: the node exited while setting its files aside: restart the node to resume", dir)
	}
	return fmt.Errorf("data directory %s: `holdfast recover` was interrupted: run it again to resume", dir)
}

// A new cluster's revisions and fencing tokens start at numbersPerMs for each millisecond since
// 1970. No cluster issues numbers that fast, so those of earlier clusters are lower.
const (
	numbersPerMs = 1024
	dayMs        = 24 * 3_600_000
	// beginning2025Ms predates every cluster.
	beginning2025Ms = 1_735_689_600_000
	// maxFirstNumber leaves headroom below 2^53, above which JSON numbers lose precision.
	maxFirstNumber = 1<<53 - 1<<50
)

// firstNumber returns the initial revision and fencing token of a new cluster. held is the highest
// number in the old state. The old cluster may have issued more since, and the result must exceed
// those too. It is derived from the clock, unless the old cluster had started ahead of its clock.
func firstNumber(nowMs, held, floor uint64) (uint64, error) {
	if nowMs < beginning2025Ms {
		return 0, fmt.Errorf("this machine's clock shows %s: correct it", health.FormatMs(nowMs))
	}
	first := max(FirstNumber(nowMs), floor)
	if held+numbersPerMs*dayMs > numbersPerMs*nowMs {
		first = max(first, held+numbersPerMs*(nowMs-beginning2025Ms))
	}
	if first > maxFirstNumber {
		return 0, fmt.Errorf("revisions and fencing tokens would start at %d, but the maximum is %d: check --fencing-floor", first, uint64(maxFirstNumber))
	}
	return first, nil
}
