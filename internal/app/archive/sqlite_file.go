package archive

import (
	"cmp"
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/holdfast-registry/holdfast/internal/app/dburl"
)

// sqliteFile makes it safe to keep a connection open. Opening the first and closing the last locks out
// readers, but an open one would keep writing to a file that has been deleted or replaced.
type sqliteFile struct {
	path string
	db   *sql.DB

	mu sync.Mutex
	// left is what the last use left.
	left fileSet
}

// A fileSet is a database, its write-ahead log and the log's index. A missing file is nil.
type fileSet struct{ main, log, index fs.FileInfo }

func (f *sqliteFile) stat() (s fileSet) {
	// The log is next to the target of a symbolic link.
	target, err := filepath.EvalSymlinks(f.path)
	if err != nil {
		return s
	}
	s.main, _ = os.Stat(target)
	s.log, _ = os.Stat(target + "-wal")
	s.index, _ = os.Stat(target + "-shm")
	return s
}

// untouched reports whether a connection that last saw s is still usable. A file that was overwritten in place
// no longer matches the connection's cache.
func (s fileSet) untouched(now fileSet) bool {
	return os.SameFile(s.main, now.main) && os.SameFile(s.log, now.log) && os.SameFile(s.index, now.index) &&
		s.main.Size() == now.main.Size() && s.main.ModTime().Equal(now.main.ModTime())
}

// replaced reports whether a file of s has been deleted or replaced.
func (s fileSet) replaced(now fileSet) bool {
	gone := func(before, after fs.FileInfo) bool { return before != nil && !os.SameFile(before, after) }
	return gone(s.main, now.main) || gone(s.log, now.log) || gone(s.index, now.index)
}

func (f *sqliteFile) missing() bool {
	_, err := os.Stat(f.path)
	return errors.Is(err, fs.ErrNotExist)
}

// use runs a transaction on the file that is at the path now. It returns errChanged if that or its log
// was replaced meanwhile, so that the cluster does not delete what only the old one has.
func (f *sqliteFile) use(transaction func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	before := f.stat()
	if !f.left.untouched(before) {
		closeIdle(f.db)
		before = f.stat() // closing may have deleted the log
	}
	err := transaction()
	f.checkpoint()
	f.left = f.stat()
	if before.replaced(f.left) {
		closeIdle(f.db)
		return cmp.Or(err, errChanged)
	}
	return err
}

// tidy lets go of a replaced file, and repeats a checkpoint that a reader has prevented.
func (f *sqliteFile) tidy() { _ = f.use(func() error { return nil }) }

// checkpoint empties the write-ahead log, so that the file is complete without it, and a replacement
// is not mixed with its pages. It does not wait for readers. If it fails, the log is still durable.
func (f *sqliteFile) checkpoint() {
	if log := f.stat().log; log == nil || log.Size() == 0 {
		return
	}
	if _, err := f.db.Exec(`PRAGMA busy_timeout(0); PRAGMA wal_checkpoint(TRUNCATE); PRAGMA ` + dburl.BusyTimeout); err != nil {
		closeIdle(f.db) // the connection may have lost its timeout
	}
}
