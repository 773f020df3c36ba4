package paralleltest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

const (
	memoryFolder = "/dev/shm"
	// leastMemory is what must be free there; the nodes of all tests that run at a time
	// take a tenth of it.
	leastMemory = 1 << 30
	noExec      = 8 // ST_NOEXEC of statvfs(3)
)

// useMemory has the temporary folders of all tests in memory, if this machine has a
// place for them, and returns what removes them. Nodes wait for their disk most of
// the time otherwise. It proves nothing here: what a process wrote outlives its death
// also without a sync, and loss of power is tested by jepsen/powerloss.
func useMemory() (remove func(), err error) {
	var place syscall.Statfs_t
	if err := syscall.Statfs(memoryFolder, &place); err != nil || place.Flags&noExec != 0 || place.Bavail*uint64(place.Bsize) < leastMemory {
		return func() {}, nil
	}
	removeLeft()
	dir := filepath.Join(memoryFolder, fmt.Sprint(folderPrefix, os.Getpid()))
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	return func() { os.RemoveAll(dir) }, os.Setenv("TMPDIR", dir)
}

const folderPrefix = "holdfast-test-"

// removeLeft removes the folders of tests that were killed.
func removeLeft() {
	folders, _ := filepath.Glob(filepath.Join(memoryFolder, folderPrefix+"*"))
	for _, folder := range folders {
		pid := 0
		if _, err := fmt.Sscanf(filepath.Base(folder), folderPrefix+"%d", &pid); err == nil && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			os.RemoveAll(folder)
		}
	}
}
