package cluster

import (
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/hashicorp/raft"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-registry/holdfast/cluster/internal/snapshot"
	"github.com/holdfast-registry/holdfast/cluster/wal"
)

// The files of a data folder.
const (
	stableFile = "raft.db"
	logFolder  = "log"
)

// keyIdentity is the key of the node's identity in the stable store, beside raft's own keys.
var keyIdentity = []byte("holdfast/identity")

// store holds raft's log, and the values of the stable store.
type store interface {
	raft.LogStore
	raft.StableStore
	io.Closer
	// MarkEnd notes where the log ends.
	MarkEnd() error
}

// files are the store of a data folder.
type files struct {
	*wal.Log
	*stableStore
}

// Close implements io.Closer.
func (f files) Close() error { return errors.Join(f.Log.Close(), f.stableStore.Close()) }

// Storage is the data folder of a node: raft's log, its stable store and the
// snapshots.
type Storage struct {
	// LogStore is what raft appends to. Fault injection may put a store of its
	// own around it before the node is opened.
	LogStore raft.LogStore

	dir       string
	store     store
	snapshots *snapshot.Store
	identity  *Identity
}

// identityFormat is the number of the identity record's layout.
const identityFormat = 3

// identityRecord is the stored part of an Identity. It is JSON, since a person may have to
// read it.
//
// Everybody may know the ids of instance and cluster: nodes prove that they have the
// key and the secret to which these belong.
type identityRecord struct {
	Format      int                `json:"format"`
	NodeID      string             `json:"node_id"`
	InstanceID  string             `json:"instance_id"`
	InstanceKey ed25519.PrivateKey `json:"instance_key"`
	// The cluster is there once the folder belongs to one, Founding in its first
	// nodes.
	ClusterID     string    `json:"cluster_id,omitempty"`
	ClusterSecret string    `json:"cluster_secret,omitempty"`
	Founding      *Founding `json:"founding,omitempty"`
}

// OpenStorage opens the data folder of a node, and makes it when there is none.
// A folder that holds a part of a node's data only, or another node's, is
// refused: a node that starts empty under its old id would vote twice.
func OpenStorage(dir, nodeID string) (*Storage, error) {
	if err := makeFolder(dir); err != nil {
		return nil, fmt.Errorf("data folder: %w", err)
	}
	// Before any file is made there: `holdfast recover` may just be replacing the files.
	if err := errors.Join(finishSettingAside(dir), checkBeginning(dir)); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, stableFile)
	info, statErr := os.Stat(path)
	// An empty file would be taken for a new one.
	lost := errors.Is(statErr, os.ErrNotExist) || statErr == nil && info.Size() == 0
	if lost && (holds(dir, snapshot.Dir) || holds(dir, logFolder)) {
		return nil, fmt.Errorf("data folder %s has a log or snapshots but no %s with anything in it: this node lost its term and its vote. %s", dir, stableFile, bringBack)
	}
	stable, err := openStable(path, false)
	if err != nil {
		return nil, notOpened(dir, path, err)
	}
	// Looked at under the lock: until then somebody else may have replaced the files.
	now, err := os.Stat(path)
	if err == nil && statErr == nil && !os.SameFile(info, now) {
		err = errors.New("it was replaced just now: start again")
	}
	if err = errors.Join(err, checkBeginning(dir)); err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), stable.Close())
	}
	log, err := openLog(dir, stable, wal.Open)
	if err != nil {
		return nil, errors.Join(err, stable.Close())
	}
	store := testStore(files{log, stable})
	snapshots, err := snapshot.NewStore(dir, store)
	if err != nil {
		store.Close()
		return nil, fmt.Errorf("snapshot folder: %w", err)
	}
	if failpoints {
		snapshots.Failpoint = failpoint
	}
	// The names of new files and folders are synced only here.
	if err := wal.SyncFolder(dir); err != nil {
		store.Close()
		return nil, fmt.Errorf("data folder: %w", err)
	}
	identity, err := openIdentity(store, nodeID)
	if err != nil {
		store.Close()
		return nil, fmt.Errorf("data folder %s: %w", dir, err)
	}
	return &Storage{LogStore: store, dir: dir, store: store, snapshots: snapshots, identity: identity}, nil
}

// notOpened says why the stable store of a folder was not opened.
func notOpened(dir, path string, err error) error {
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return fmt.Errorf("data folder %s is in use by another process: stop that one first", dir)
	}
	if errors.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("open %s: %w. Make room on the disk of this node, then start the node again", path, err)
	}
	return fmt.Errorf("open %s: %w", path, err)
}

// bringBack is what to do about a file that is lost or damaged.
const bringBack = "Put the file back if it was only moved away, but never one of an older copy, which lacks what this node acknowledged since. " +
	"Otherwise remove the node from the cluster and join it under a new id with an empty folder"

// openLog opens the log of a data folder. A log that is lost or damaged is never taken
// for a shorter one: this node would vote without entries that it has acknowledged.
func openLog(dir string, stable *stableStore, open func(dir string, list wal.List) (*wal.Log, error)) (*wal.Log, error) {
	log, err := open(filepath.Join(dir, logFolder), stable)
	if err == nil {
		return log, nil
	}
	var system syscall.Errno
	if errors.Is(err, os.ErrNotExist) || !errors.As(err, &system) {
		return nil, fmt.Errorf("data folder %s has lost entries of its log: %w. %s", dir, err, bringBack)
	}
	return nil, fmt.Errorf("data folder %s: open the log: %w. Make room on the disk of this node or mend it, then start the node again", dir, err)
}

// makeFolder makes a data folder whose name outlives loss of power.
func makeFolder(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	return wal.SyncFolder(filepath.Dir(dir))
}

// holds tells whether there is anything in a folder of a data folder.
func holds(dir, name string) bool {
	entries, err := os.ReadDir(filepath.Join(dir, name))
	return err == nil && len(entries) > 0
}

// Identity returns who this node is and whom it has met.
func (s *Storage) Identity() *Identity { return s.identity }

// Close closes the files. The node must be closed before.
func (s *Storage) Close() error { return s.store.Close() }

// openIdentity reads the identity record, or makes one for a new folder.
func openIdentity(store raft.StableStore, nodeID string) (*Identity, error) {
	data, err := store.Get(keyIdentity)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	i := &Identity{store: store, process: newID(), news: make(chan struct{}, 1), greeted: make(chan struct{}, 1)}
	if len(data) > 0 {
		if err := json.Unmarshal(data, &i.record); err != nil {
			return nil, fmt.Errorf("read identity: %w", err)
		}
		if i.record.Format != identityFormat {
			return nil, fmt.Errorf("identity of format %d, this program reads %d", i.record.Format, identityFormat)
		}
		if i.record.NodeID != nodeID {
			return nil, fmt.Errorf("it belongs to node %s, not %s: give each node its own folder", i.record.NodeID, nodeID)
		}
		return i, nil
	}
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	i.record = identityRecord{Format: identityFormat, NodeID: nodeID, InstanceID: i.InstanceOf(public), InstanceKey: key}
	return i, i.save(i.record)
}
