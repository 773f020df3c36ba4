// Package paralleltest limits how many cluster tests run concurrently on a machine, across all test
// binaries.
package paralleltest

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"
)

// slots is the number of cluster tests that may run concurrently. They mostly wait, but more of
// them would starve each other's elections.
var slots = 2 * runtime.NumCPU()

// lockDir is shared by all packages, unlike the temporary directory that Main sets.
var lockDir = os.TempDir()

// Main runs the tests of a package in which most tests start clusters. It defaults -parallel to the
// number of slots, and keeps temporary directories in memory where possible.
func Main(m *testing.M) int {
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if !chosen {
		if err := flag.Set("test.parallel", strconv.Itoa(slots)); err != nil {
			panic(err)
		}
	}
	remove, err := useMemory()
	if err != nil {
		panic(err)
	}
	defer remove()
	return m.Run()
}

// Await blocks until one of the machine-wide slots is free. The slot is released when the test
// finishes or its process exits.
func Await(t testing.TB) {
	t.Helper()
	again := time.NewTicker(25 * time.Millisecond)
	defer again.Stop()
	for {
		for slot := range slots {
			if lock := trySlot(t, slot); lock != nil {
				t.Cleanup(func() { lock.Close() })
				return
			}
		}
		<-again.C
	}
}

// trySlot locks a slot's file and returns it, or returns nil if another test holds the lock.
func trySlot(t testing.TB, slot int) *os.File {
	t.Helper()
	file := openLock(t, strconv.Itoa(slot))
	err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return file
	}
	file.Close()
	if !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Fatal(err)
	}
	return nil
}

func openLock(t testing.TB, name string) *os.File {
	t.Helper()
	path := filepath.Join(lockDir, fmt.Sprintf("holdfast-test-%d-%s.lock", os.Getuid(), name))
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return file
}
