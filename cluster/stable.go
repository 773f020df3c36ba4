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
)

// lockWait is how long opening waits for another process that still holds the
// folder, as it does in a quick restart.
const lockWait = 2 * time.Second

// bucketLogs is where raft-boltdb can have a log. Ours has files of its own.
var bucketLogs = []byte("logs")

// keyLog is the key of the list of the log's files.
var keyLog = []byte("holdfast/log")

// stableStore holds the few values that a node must never lose, each updated atomically: Raft's term
// and vote, the identity, and the list of log segments.
type stableStore struct{ raftfix.StableStore }

var (
	_ raft.StableStore = (*stableStore)(nil)
	_ wal.List         = (*stableStore)(nil)
)

// openStable opens the file with bolt, which maps it into memory: if the file was cut off, a
// read behind its end would kill this process by a signal. So its length is compared first
// with the one that it states.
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
			err = fmt.Errorf("the file is damaged: %w. %s", err, bringBack)
		}
		if err != nil {
			return nil, err
		}
	}
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: &bbolt.Options{
		Timeout: lockWait, ReadOnly: readOnly, FreelistType: bbolt.FreelistMapType, NoFreelistSync: !readOnly,
	}})
	if err != nil {
		return nil, err
	}
	if old && !readOnly {
		if err := writeAgain(path); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return &stableStore{raftfix.StableStore{BoltStore: store}}, nil
}

var errOldForm = errors.New("it has raft's log inside, as a version before the first release wrote it: begin with an empty folder")

func checkFile(tx *bbolt.Tx) error {
	info, err := os.Stat(tx.DB().Path())
	if err == nil && info.Size() < tx.Size() {
		return fmt.Errorf("it has %d of its %d bytes", info.Size(), tx.Size())
	}
	if logs := tx.Bucket(bucketLogs); err == nil && logs != nil {
		if first, _ := logs.Cursor().First(); first != nil {
			return errOldForm
		}
	}
	return err
}

// writeAgain reads a file and writes the same bytes again. After a sync that failed they may
// be in the memory of this machine only, and no later sync writes them to the disk: a vote
// could be answered, and be forgotten with the next loss of power.
func writeAgain(path string) error {
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Sync(), f.Close())
}

// LoadLog implements wal.List.
func (s *stableStore) LoadLog() ([]byte, error) { return s.Get(keyLog) }

// SaveLog implements wal.List.
func (s *stableStore) SaveLog(list []byte) error { return s.Set(keyLog, list) }
