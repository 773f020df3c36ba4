//go:build unix

package paralleltest

import (
	"errors"
	"os"
	"syscall"
)

// lockFile waits for a lock on the file, which lasts until the file is closed.
func lockFile(file *os.File, exclusive bool) error {
	mode := syscall.LOCK_SH
	if exclusive {
		mode = syscall.LOCK_EX
	}
	for {
		if err := syscall.Flock(int(file.Fd()), mode); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// tryLockFile takes an exclusive lock on the file, unless the file is locked already.
func tryLockFile(file *os.File) (locked bool, err error) {
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return false, nil
	}
	return err == nil, err
}
