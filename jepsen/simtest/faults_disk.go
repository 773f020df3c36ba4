package simtest

import (
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/holdfast-registry/holdfast/internal/testkit/simnet"
)

// crashInAppend crashes a node just before or after it writes entries. A leader has already sent
// them to its followers.
func (s *simulation) crashInAppend(victim *member) (heal func()) {
	if !victim.running() {
		return nothing
	}
	p, afterWrite := victim.process, s.random.IntN(2) == 0
	return p.log.inject(func(write func() error) error {
		if afterWrite {
			_ = write() // the process does not live to see the result
		}
		time.Sleep(2 * simnet.MaxLatency)
		return p.crashInWrite()
	})
}

// tearAppend crashes a node during an append, of which only some parts reach the disk.
func (s *simulation) tearAppend(victim *member) (heal func()) {
	if !victim.running() {
		return nothing
	}
	p, dir := victim.process, victim.dir
	return p.log.inject(func(write func() error) error {
		segments := segmentsIn(dir)
		if len(segments) == 0 {
			return write()
		}
		last := segments[len(segments)-1]
		before, err := os.ReadFile(last)
		if err != nil {
			return err
		}
		// A new segment is synced before the manifest lists it, so its first write cannot be torn.
		if err := write(); err != nil || !slices.Equal(segments, segmentsIn(dir)) {
			return err
		}
		p.tear.Store(new(func(copied string) error {
			return s.revertParts(filepath.Join(copied, "log", filepath.Base(last)), before)
		}))
		return p.crashInWrite()
	})
}

func segmentsIn(dir string) []string {
	paths, _ := filepath.Glob(filepath.Join(dir, "log", "*.log")) // the pattern is valid
	return paths
}

// revertParts gives about half of the changed blocks of a file their earlier content. The blocks are
// smaller than sectors, because most appends are too.
func (s *simulation) revertParts(path string, before []byte) error {
	const blockSize = 32
	data, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	before = append(before, make([]byte, len(data)-len(before))...)
	var kept, lost bool
	for start := 0; start < len(data); start += blockSize {
		end := min(start+blockSize, len(data))
		switch {
		case string(data[start:end]) == string(before[start:end]):
		case s.random.IntN(2) == 0:
			kept = true
		default:
			copy(data[start:end], before[start:end])
			lost = true
		}
	}
	if kept && lost {
		s.count("torn-append")
	}
	return os.WriteFile(path, data, 0o600)
}

// slowDisk delays each append, but not for long enough to alarm the watchdog.
func (s *simulation) slowDisk(victim *member) (heal func()) {
	if !victim.running() {
		return nothing
	}
	p, most := victim.process, choose(s.random, 50*time.Millisecond, time.Second, 4*time.Second)
	p.log.maxDelay.Store(int64(most))
	return func() { p.log.maxDelay.Store(0) }
}

// breakDisk makes a node's appends hang or fail until the node is restarted.
func (s *simulation) breakDisk(victim *member) (heal func()) {
	if !victim.running() {
		return nothing
	}
	p, delay := victim.process, choose(s.random, 0, 100*time.Millisecond, 2*time.Second, time.Hour, time.Hour)
	p.mayExit.Store(true)
	p.log.inject(func(func() error) error {
		select {
		case <-time.After(delay):
			return syscall.EIO
		case <-p.discarded:
			return errCrashed
		}
	})
	return p.endpoint.Kill
}
