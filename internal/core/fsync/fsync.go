// Package fsync makes files and directories durable.
package fsync

import (
	"errors"
	"os"
	"runtime"
)

// Skip lets a test that is not about durability run without waiting for the disk. Only test code
// sets it, so a released binary always syncs.
var Skip bool

// File syncs a file's content.
func File(file *os.File) error {
	if Skip {
		return nil
	}
	return file.Sync()
}

// Dir syncs a directory. Syncing a file does not guarantee that its directory entry is durable.
func Dir(path string) error {
	if runtime.GOOS == "windows" {
		return nil // directories cannot be synced there
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(File(dir), dir.Close())
}
