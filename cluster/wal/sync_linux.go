package wal

import (
	"errors"
	"os"
	"syscall"
)

// syncData syncs a file's data. Unlike [os.File.Sync], it does not flush the modification time.
func syncData(f *os.File) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var synced error
	err = raw.Control(func(fd uintptr) {
		for {
			if synced = syscall.Fdatasync(int(fd)); synced != syscall.EINTR {
				return
			}
		}
	})
	if synced != nil {
		synced = &os.PathError{Op: "fdatasync", Path: f.Name(), Err: synced}
	}
	return errors.Join(err, synced)
}
