package archive

import (
	"database/sql"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
)

// sqliteFile makes it safe to keep a connection open. Opening the first and closing the last locks out
// readers, but an open one would keep writing to a file that has been deleted or replaced.
type sqliteFile struct {
	path string
	db   *sql.DB

	mu sync.Mutex
	// left is the file as the last use left it, or nil.
	left fs.FileInfo
}

func (f *sqliteFile) missing() bool {
	_, err := os.Stat(f.path)
	return errors.Is(err, fs.ErrNotExist)
}

// use runs a transaction on the file that is at the path now. It returns errChanged if that was
// replaced meanwhile, so that the cluster does not delete what only the old one has.
func (f *sqliteFile) use(transaction func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	before, _ := os.Stat(f.path)
	// A file that was overwritten in place no longer matches the connection's cache.
	if !os.SameFile(before, f.left) || before.Size() != f.left.Size() || !before.ModTime().Equal(f.left.ModTime()) {
		closeIdle(f.db)
	}
	err := transaction()
	f.checkpoint()
	f.left, _ = os.Stat(f.path)
	if before != nil && !os.SameFile(before, f.left) {
		closeIdle(f.db)
		return errChanged
	}
	return err
}

// tidy lets go of a replaced file, and repeats a checkpoint that a reader has prevented.
func (f *sqliteFile) tidy() { _ = f.use(func() error { return nil }) }

// checkpoint empties the write-ahead log, so that the file is complete without it, and a replacement
// is not mixed with its pages. It does not wait for readers. If it fails, the log is still durable.
func (f *sqliteFile) checkpoint() {
	// The log is next to the target of a symbolic link.
	target, err := filepath.EvalSymlinks(f.path)
	if err != nil {
		return
	}
	if log, err := os.Stat(target + "-wal"); err != nil || log.Size() == 0 {
		return
	}
	if _, err := f.db.Exec(`PRAGMA busy_timeout(0); PRAGMA wal_checkpoint(TRUNCATE); PRAGMA ` + busyTimeout); err != nil {
		closeIdle(f.db) // the connection may have lost its timeout
	}
}
