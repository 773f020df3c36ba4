// Package paralleltest limits how many cluster tests run concurrently on a machine, across all test
// binaries.
package paralleltest

import (
	"flag"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/fsync"
)

// slots is the number of cluster tests that may run concurrently. They mostly wait, but more of
// them would starve each other's elections.
var slots = 2 * runtime.NumCPU()

// longestWait breaks a deadlock with go test's own limit: a test keeps its slot while its parallel
// subtests wait for -parallel, which tests that wait for a slot may have used up.
const longestWait = 2 * time.Minute

// holders has the names of this binary's tests that have passed [Await].
var holders sync.Map

// lockDir is shared by all packages, unlike the temporary directory that Main sets.
var lockDir = os.TempDir()

// Main runs the tests of a package in which most tests start clusters. It defaults -parallel to the
// number of slots, skips syncs, and keeps temporary directories in memory where possible.
func Main(m *testing.M) int {
	flag.Parse()
	SkipSyncs()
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

// SkipSyncs turns off the syncs of this process, unless it runs benchmarks. Each would cost a Mac about
// 18 ms, and prove nothing: written data survives a process crash without a sync, and
// jepsen/powerloss tests power loss. Call it from TestMain.
func SkipSyncs() {
	flag.Parse()
	fsync.Skip = flag.Lookup("test.bench").Value.String() == ""
}

// Await blocks until one of the machine-wide slots is free, unless the test or an ancestor has one
// already. The slot is released when the test finishes or its process exits. The wait can take
// minutes, so a test must start its timeouts afterwards.
func Await(t testing.TB) {
	t.Helper()
	if hasSlot(t.Name()) {
		return
	}
	lock := awaitSlot(t)
	holders.Store(t.Name(), true)
	t.Cleanup(func() {
		holders.Delete(t.Name())
		if lock != nil {
			lock.Close()
		}
	})
}

func hasSlot(test string) bool {
	for ; test != "."; test = path.Dir(test) {
		if _, ok := holders.Load(test); ok {
			return true
		}
	}
	return false
}

// awaitSlot returns the lock of a slot, or nil after longestWait.
func awaitSlot(t testing.TB) *os.File {
	t.Helper()
	deadline := time.After(longestWait)
	again := time.NewTicker(25 * time.Millisecond)
	defer again.Stop()
	for {
		for slot := range slots {
			if lock := trySlot(t, slot); lock != nil {
				return lock
			}
		}
		select {
		case <-again.C:
		case <-deadline:
			t.Logf("no slot became free in %v; running without one", longestWait)
			return nil
		}
	}
}

// trySlot locks a slot's file and returns it, or returns nil if another test holds the lock.
func trySlot(t testing.TB, slot int) *os.File {
	t.Helper()
	file := openLock(t, strconv.Itoa(slot))
	locked, err := tryLockFile(file)
	if locked {
		return file
	}
	file.Close()
	if err != nil {
		t.Fatal(err)
	}
	return nil
}

func openLock(t testing.TB, name string) *os.File {
	t.Helper()
	name = fmt.Sprintf("holdfast-test-%d-%s.lock", os.Getuid(), name)
	file, err := os.OpenFile(filepath.Join(lockDir, name), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	return file
}
