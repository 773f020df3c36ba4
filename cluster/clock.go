package cluster

import (
	"sync"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
)

// Clock is where a leader's time comes from.
type Clock interface {
	// WallMs is the wall clock in epoch milliseconds. Between takeovers no
	// stamp comes from it.
	WallMs() uint64
	// BootMs is the time since some fixed moment in milliseconds. It never goes
	// back and goes on while the machine is suspended, where the system can
	// tell.
	BootMs() uint64
}

// SystemClock returns the clock of this machine.
func SystemClock() Clock { return systemClock{} }

type systemClock struct{}

func (systemClock) WallMs() uint64 { return uint64(max(0, time.Now().UnixMilli())) }

func (systemClock) BootMs() uint64 { return uint64(bootclock.Now().Milliseconds()) }

// leaderClock gives the stamps of one term: the clock that the takeover returned, and the
// time that has passed since. Spec A3. It is safe for concurrent use.
type leaderClock struct {
	clock  Clock
	mu     sync.Mutex
	stamp  uint64
	bootMs uint64
}

func newLeaderClock(clock Clock, takeoverClockMs uint64) *leaderClock {
	return &leaderClock{clock: clock, stamp: takeoverClockMs, bootMs: clock.BootMs()}
}

// set sets the clock back, after that of the state was mended.
func (c *leaderClock) set(ms uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stamp, c.bootMs = ms, c.clock.BootMs()
}

// stampMs returns the stamp of the next entry. Should the boot clock go back
// all the same, as under a broken hypervisor, no time has passed: stamps that
// waited until it catches up would stop lease time for as long.
func (c *leaderClock) stampMs() uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.clock.BootMs()
	if now > c.bootMs {
		c.stamp += now - c.bootMs
	}
	c.bootMs = now
	return c.stamp
}
