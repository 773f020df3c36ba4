package paralleltest

import (
	"errors"
	"os"

	"golang.org/x/sys/windows"
)

// lockFile waits for a lock on the file, which lasts until the file is closed.
func lockFile(file *os.File, exclusive bool) error {
	if exclusive {
		return lockFirstByte(file, windows.LOCKFILE_EXCLUSIVE_LOCK)
	}
	return lockFirstByte(file, 0)
}

// tryLockFile takes an exclusive lock on the file, unless the file is locked already.
func tryLockFile(file *os.File) (locked bool, err error) {
	err = lockFirstByte(file, windows.LOCKFILE_EXCLUSIVE_LOCK|windows.LOCKFILE_FAIL_IMMEDIATELY)
	if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
		return false, nil
	}
	return err == nil, err
}

func lockFirstByte(file *os.File, flags uint32) error {
	return windows.LockFileEx(windows.Handle(file.Fd()), flags, 0, 1, 0, new(windows.Overlapped))
}
