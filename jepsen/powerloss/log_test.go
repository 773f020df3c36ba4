//go:build slow

package powerloss

import (
	"bytes"
	"errors"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/holdfast-registry/holdfast/cluster/wal"
)

// list keeps the list of a log's files on a disk that never fails.
type list struct{ data []byte }

func (l *list) LoadLog() ([]byte, error)  { return l.data, nil }
func (l *list) SaveLog(data []byte) error { l.data = data; return nil }

// TestALogCountsOnlyWhatIsOnTheDisk has a sync fail. What it was to write can be read
// until power is lost: once the log was opened with it, it must be there for good.
func TestALogCountsOnlyWhatIsOnTheDisk(t *testing.T) {
	v, dir := mounted(t)
	dir = filepath.Join(dir, "log")
	files := &list{}
	open := func(last uint64) *wal.Log {
		t.Helper()
		log, err := wal.Open(dir, files)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := log.LastIndex(); err != nil || got != last {
			log.Close()
			t.Fatalf("it ends with entry %d, want %d (%v)", got, last, err)
		}
		return log
	}
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	log := open(0)
	// A loss of power must not find the folder's own name missing either.
	must(wal.SyncFolder(filepath.Dir(dir)), log.StoreLog(&raft.Log{Index: 1, Data: []byte("synced")}))
	v.FailSyncs(true)
	err := log.StoreLog(&raft.Log{Index: 2, Data: bytes.Repeat([]byte("doubtful"), 3000)})
	v.FailSyncs(false)
	must(log.Close())
	if err == nil {
		t.Fatal("a sync failed, and the append did not")
	}
	must(open(2).Close(), v.LosePower(nil, false), open(2).Close())
}
