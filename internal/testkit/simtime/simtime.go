// Package simtime runs tests in simulated time, where a stall of the machine expires no timeout.
// See docs/design/simulated-time.md.
package simtime

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
)

// The kernel's boot clock ignores bubbles. This one follows the clock of its caller, so tests in
// simulated and in real time can run in parallel.
func init() {
	uptime, started := bootclock.Now(), time.Now()
	bootclock.Now = func() time.Duration { return uptime + time.Since(started) }
}

// Test runs f in a [synctest] bubble. Under the race detector, which can crash inside a bubble, it
// runs f on the real clock. f must not call t.Run, t.Parallel or [synctest.Wait].
func Test(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	if !Enabled {
		f(t)
		return
	}
	defer func() {
		// Goroutines of Raft can outlive their node, which synctest reports with a panic.
		if r := recover(); r != nil && !strings.Contains(fmt.Sprint(r), "blocked goroutines remain") {
			panic(r)
		}
	}()
	start := time.Now().Add(time.Hour)
	synctest.Test(t, func(t *testing.T) {
		// A bubble begins in the year 2000, but packages measure time from their initialization.
		time.Sleep(time.Until(start))
		f(t)
	})
}
