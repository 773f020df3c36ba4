// Package paralleltest lets tests with clusters run beside each other, but not too many.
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

// turns is how many tests with clusters run on this machine at a time. They wait
// more than they compute, but more of them would starve each other's elections.
var turns = 2 * runtime.NumCPU()

// lockFolder is the same for all packages, unlike the temporary folder that Main sets.
var lockFolder = os.TempDir()

// Main is for a package most of whose tests have clusters: as many of the parallel
// ones run at a time as there are turns, unless -parallel says how many. Their
// temporary folders are in memory: see useMemory.
func Main(m *testing.M) int {
	flag.Parse()
	chosen := false
	flag.Visit(func(f *flag.Flag) { chosen = chosen || f.Name == "test.parallel" })
	if !chosen {
		if err := flag.Set("test.parallel", strconv.Itoa(turns)); err != nil {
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

// Await waits until fewer tests with clusters run on this machine than there
// are turns, in whatever package. The turn ends with the test, or with its process.
func Await(t testing.TB) {
	t.Helper()
	again := time.NewTicker(25 * time.Millisecond)
	defer again.Stop()
	for {
		for turn := range turns {
			if lock := tryTurn(t, turn); lock != nil {
				t.Cleanup(func() { lock.Close() })
				return
			}
		}
		<-again.C
	}
}

// tryTurn returns the file whose lock stands for a turn, or nil if another test
// has it.
func tryTurn(t testing.TB, turn int) *os.File {
	t.Helper()
	path := filepath.Join(lockFolder, fmt.Sprintf("holdfast-test-%d-%d.lock", os.Getuid(), turn))
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if err == nil {
		return file
	}
	file.Close()
	if !errors.Is(err, syscall.EWOULDBLOCK) {
		t.Fatal(err)
	}
	return nil
}
