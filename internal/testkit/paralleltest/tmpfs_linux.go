package paralleltest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const (
	memoryDir = "/dev/shm"
	// minFreeBytes is the free space required there. All concurrent tests together use a tenth of
	// it.
	minFreeBytes = 1 << 30
	noExec       = 8 // ST_NOEXEC of statvfs(3)
)

// useMemory moves the tests' temporary directories to tmpfs, if available, and returns a cleanup
// function. That also spares the syncs that Main cannot skip: those of other processes and of libraries.
func useMemory() (remove func(), err error) {
	var place syscall.Statfs_t
	if err := syscall.Statfs(memoryDir, &place); err != nil || place.Flags&noExec != 0 || place.Bavail*uint64(place.Bsize) < minFreeBytes {
		return func() {}, nil
	}
	removeStale()
	dir := filepath.Join(memoryDir, fmt.Sprint(dirPrefix, os.Getpid()))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	return func() { os.RemoveAll(dir) }, os.Setenv("TMPDIR", dir)
}

const dirPrefix = "holdfast-test-"

// removeStale removes the directories left by test runs that were killed.
func removeStale() {
	dirs, _ := filepath.Glob(filepath.Join(memoryDir, dirPrefix+"*"))
	for _, dir := range dirs {
		pid := 0
		if _, err := fmt.Sscanf(filepath.Base(dir), dirPrefix+"%d", &pid); err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			os.RemoveAll(dir)
		}
	}
}
