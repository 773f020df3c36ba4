package cluster

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/holdfast-registry/holdfast/cluster/internal/raftfix"
	"github.com/holdfast-registry/holdfast/cluster/wal"
	"github.com/holdfast-registry/holdfast/internal/core/fsync"
)

// lockWait is how long to wait for another process to release the data directory, as during a quick
// restart.
const lockWait = 2 * time.Second

// bucketLogs is raft-boltdb's bucket for the log. It must be empty, since the log is in package
// wal.
var bucketLogs = []byte("logs")

// keyLog is the stable store key for the list of log segments.
var keyLog = []byte("holdfast/log")

// stableStore holds the few values that a node must never lose, each updated atomically: Raft's term
// and vote, the identity, and the list of log segments.
type stableStore struct{ raftfix.StableStore }

var (
	_ raft.StableStore = (*stableStore)(nil)
	_ wal.List         = (*stableStore)(nil)
)

// openStable opens the stable store. It first checks the file's length against its header, because
// bbolt maps the file into memory and a read past the end of a truncated file would kill the
// process with a signal.
func openStable(path string, readOnly bool) (*stableStore, error) {
	info, err := os.Stat(path)
	if readOnly && err != nil {
		return nil, err
	}
	old := err == nil && info.Size() > 0
	if old {
		db, err := bbolt.Open(path, 0o600, &bbolt.Options{Timeout: lockWait, ReadOnly: true})
		if err == nil {
			err = errors.Join(db.View(checkFile), db.Close())
		}
		var system syscall.Errno
		if err != nil && !errors.Is(err, bbolterrors.ErrTimeout) && !errors.Is(err, errOldForm) && !errors.As(err, &system) {
			err = fmt.Errorf("the file is corrupt: %w. %s", err, lostFileAdvice)
		}
		if err != nil {
			return nil, err
		}
	}
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, NoSync: fsync.Skip, BoltOptions: &bbolt.Options{
		Timeout: lockWait, ReadOnly: readOnly, FreelistType: bbolt.FreelistMapType, NoFreelistSync: !readOnly,
		NoGrowSync: fsync.Skip,
	}})
	if err != nil {
		return nil, err
	}
	if old && !readOnly {
		if err := rewriteFile(path); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return &stableStore{raftfix.StableStore{BoltStore: raftfix.BoltStore{BoltStore: store, Path: path}}}, nil
}

var errOldForm = errors.New("the file contains a raft log written by a pre-release version: start with an empty data directory")

func checkFile(tx *bbolt.Tx) error {
	info, err := os.Stat(tx.DB().Path())
	if err == nil && info.Size() < tx.Size() {
		return fmt.Errorf("truncated to %d of %d bytes", info.Size(), tx.Size())
	}
	if logs := tx.Bucket(bucketLogs); err == nil && logs != nil {
		if first, _ := logs.Cursor().First(); first != nil {
			return errOldForm
		}
	}
	return err
}

// rewriteFile writes a file's content back in place and syncs it. After a failed sync the data may
// exist only in the page cache, and no later sync would flush it. A vote could then be granted and
// lost in the next power failure.
func rewriteFile(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, fsync.File(f), f.Close())
}

// LoadLog implements [wal.List].
func (s *stableStore) LoadLog() ([]byte, error) { return s.Get(keyLog) }

// SaveLog implements [wal.List].
func (s *stableStore) SaveLog(list []byte) error { return s.Set(keyLog, list) }
