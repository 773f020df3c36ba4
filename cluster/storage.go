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
	"github.com/holdfast-registry/holdfast/internal/core/oserror"
)

// Names inside a data directory.
const (
	stableFile = "raft.db"
	logDir     = "log"
)

// keyIdentity is the stable store key for the node's identity.
var keyIdentity = []byte("holdfast/identity")

// store combines Raft's log store and stable store.
type store interface {
	raft.LogStore
	raft.StableStore
	io.Closer
	// MarkEnd durably records where the log ends.
	MarkEnd() error
}

// files is the on-disk implementation of store.
type files struct {
	*wal.Log
	*stableStore
}

// Close implements [io.Closer].
func (f files) Close() error { return errors.Join(f.Log.Close(), f.stableStore.Close()) }

// Storage is a node's data directory, which holds the Raft log, the stable store and the snapshots.
type Storage struct {
	// LogStore is the store that Raft appends to. Fault injection may wrap it before the node is
	// opened.
	LogStore raft.LogStore

	dir       string
	store     store
	log       *wal.Log
	snapshots *snapshot.Store
	identity  *Identity
}

// identityFormat is the format version of identityRecord.
const identityFormat = 3

// identityRecord is the persistent part of an [Identity]. It is JSON so that an operator can read
// it.
//
// The instance ID and cluster ID are public. Nodes prove that they hold the key and the secret from
// which those are derived.
type identityRecord struct {
	Format      int                `json:"format"`
	NodeID      string             `json:"node_id"`
	InstanceID  string             `json:"instance_id"`
	InstanceKey ed25519.PrivateKey `json:"instance_key"`
	// The cluster fields are set once the node has joined one. Founding is set only on initial
	// members.
	ClusterID     string    `json:"cluster_id,omitempty"`
	ClusterSecret string    `json:"cluster_secret,omitempty"`
	Founding      *Founding `json:"founding,omitempty"`
}

// OpenStorage opens a node's data directory, creating it if necessary. It rejects a directory that
// is incomplete or belongs to another node, because a node that restarted empty under its old ID
// could vote twice in a term.
func OpenStorage(dir, nodeID string) (*Storage, error) {
	if err := makeDataDir(dir); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	// Check before creating any file, since `holdfast recover` may be replacing them.
	if err := errors.Join(finishSettingAside(dir), checkBeginning(dir)); err != nil {
		return nil, err
	}
	path := filepath.Join(dir, stableFile)
	info, statErr := os.Stat(path)
	// bbolt would initialize an empty file as a new database.
	lost := errors.Is(statErr, os.ErrNotExist) || statErr == nil && info.Size() == 0
	if lost && (holds(dir, snapshot.Dir) || holds(dir, logDir)) {
		return nil, fmt.Errorf("data directory %s has a log or snapshots, but %s is missing or empty: this node lost its term and its vote. %s", dir, stableFile, lostFileAdvice)
	}
	stable, err := openStable(path, false)
	if err != nil {
		return nil, notOpened(dir, path, err)
	}
	// Check again under the lock, since another process may have replaced the files until now.
	now, err := os.Stat(path)
	if err == nil && statErr == nil && !os.SameFile(info, now) {
		err = errors.New("the file was replaced while being opened: try again")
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
		return nil, fmt.Errorf("snapshot directory: %w", err)
	}
	if failpoints {
		snapshots.Failpoint = failpoint
	}
	// This is the only sync of the new directory entries.
	if err := wal.SyncFolder(dir); err != nil {
		store.Close()
		return nil, fmt.Errorf("data directory: %w", err)
	}
	identity, err := openIdentity(store, nodeID)
	if err != nil {
		store.Close()
		return nil, fmt.Errorf("data directory %s: %w", dir, err)
	}
	return &Storage{LogStore: store, dir: dir, store: store, log: log, snapshots: snapshots, identity: identity}, nil
}

// notOpened explains why the stable store could not be opened.
func notOpened(dir, path string, err error) error {
	if errors.Is(err, bbolterrors.ErrTimeout) {
		return fmt.Errorf("data directory %s is in use by another process: stop that process first", dir)
	}
	if oserror.Is(err, syscall.ENOSPC) {
		return fmt.Errorf("open %s: %w; free up space on this node's disk, then restart the node", path, err)
	}
	return fmt.Errorf("open %s: %w", path, err)
}

// lostFileAdvice tells the operator what to do about a missing or corrupt file.
const lostFileAdvice = "Put the file back if it was moved away, but never restore it from an older copy, which lacks what this node has acknowledged since. " +
	"Otherwise remove the node from the cluster, and rejoin with a new ID and an empty data directory"

// openLog opens the log of a data directory. A missing or corrupt log is never treated as a shorter
// one, or the node would vote without entries that it has acknowledged.
func openLog(dir string, stable *stableStore, open func(dir string, list wal.List) (*wal.Log, error)) (*wal.Log, error) {
	log, err := open(filepath.Join(dir, logDir), stable)
	if err == nil {
		return log, nil
	}
	var system syscall.Errno
	if errors.Is(err, os.ErrNotExist) || !errors.As(err, &system) {
		return nil, fmt.Errorf("data directory %s has lost entries of its log: %w. %s", dir, err, lostFileAdvice)
	}
	return nil, fmt.Errorf("data directory %s: open the log: %w; free up space on this node's disk or repair it, then restart the node", dir, err)
}

// makeDataDir durably creates a data directory.
func makeDataDir(dir string) error {
	if _, err := os.Stat(dir); err == nil {
		return nil
	}
	if err := os.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	return wal.SyncFolder(filepath.Dir(dir))
}

// holds reports whether a subdirectory of dir has any entries.
func holds(dir, name string) bool {
	entries, err := os.ReadDir(filepath.Join(dir, name))
	return err == nil && len(entries) > 0
}

// Identity returns the node's identity.
func (s *Storage) Identity() *Identity { return s.identity }

// Close closes the files. The [Node] must be closed first.
func (s *Storage) Close() error { return s.store.Close() }

// openIdentity reads the identity record, or creates one in a new data directory.
func openIdentity(store raft.StableStore, nodeID string) (*Identity, error) {
	data, err := store.Get(keyIdentity)
	if err != nil {
		return nil, fmt.Errorf("read identity: %w", err)
	}
	i := &Identity{store: store, process: newID(), reached: make(map[string]string), news: make(chan struct{}, 1), greeted: make(chan struct{}, 1)}
	if len(data) > 0 {
		if err := json.Unmarshal(data, &i.record); err != nil {
			return nil, fmt.Errorf("read identity: %w", err)
		}
		if i.record.Format != identityFormat {
			return nil, fmt.Errorf("identity record has format %d, but this version supports format %d", i.record.Format, identityFormat)
		}
		if i.record.NodeID != nodeID {
			return nil, fmt.Errorf("it belongs to node %s, not %s: give each node its own data directory", i.record.NodeID, nodeID)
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
