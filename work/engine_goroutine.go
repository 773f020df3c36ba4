package work

import (
	"bytes"
	"regexp"
	"runtime"
	"runtime/debug"
	"sync"
	"time"
)

// This file tells what the calling goroutine is, which a context cannot.

// currentGoroutine returns the ID of the calling goroutine, from the line "goroutine 7 [running]:".
func currentGoroutine() string {
	header := make([]byte, 32)
	header = header[:runtime.Stack(header, false)]
	id, _, _ := bytes.Cut(bytes.TrimPrefix(header, []byte("goroutine ")), []byte(" "))
	return string(id)
}

// creatorOfGoroutine returns the ID of the goroutine that started the calling one, from the line
// "created by main.f in goroutine 7".
func creatorOfGoroutine() string {
	_, creation, _ := bytes.Cut(debug.Stack(), []byte("\ncreated by "))
	line, _, _ := bytes.Cut(creation, []byte("\n"))
	_, id, _ := bytes.Cut(line, []byte(" in goroutine "))
	return string(id)
}

// goroutineCensus finds the busy goroutines of the process. That stops the world, so all jobs share it.
type goroutineCensus struct {
	mu              sync.Mutex
	takenAt, nextAt time.Time
	busy            map[string]bool
	// size is that of the buffer which the stacks have needed.
	size int
}

// censusShare is how many times longer than a census took the pause after it lasts.
const censusShare = 20

// goroutineHeader matches "goroutine 7 [running]:". Its second group matches a wait for other goroutines.
var goroutineHeader = regexp.MustCompile(`^goroutine (\d+) [^[]*\[(chan |select|sync\.WaitGroup|sync\.Cond)?`)

// busySince returns the IDs of the goroutines that were busy at some moment after a time, or nil if it is
// too soon for another census.
func (c *goroutineCensus) busySince(since time.Time) map[string]bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if c.takenAt.After(since) {
		return c.busy
	}
	if now.Before(c.nextAt) {
		return nil
	}
	c.busy = make(map[string]bool)
	for stack := range bytes.SplitSeq(c.stacks(), []byte("\n\n")) {
		if header := goroutineHeader.FindSubmatch(stack); header != nil && header[2] == nil {
			c.busy[string(header[1])] = true
		}
	}
	c.takenAt, c.nextAt = now, now.Add(censusShare*time.Since(now))
	return c.busy
}

// stacks returns those of all goroutines, up to 64 MiB.
func (c *goroutineCensus) stacks() []byte {
	for c.size = max(c.size, 64<<10); ; c.size *= 2 {
		buffer := make([]byte, c.size)
		if n := runtime.Stack(buffer, true); n < c.size || c.size >= 64<<20 {
			return buffer[:n]
		}
	}
}
