package cluster

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/internal/core/bootclock"
)

// Clock is the source of a node's time.
type Clock interface {
	// WallMs returns the wall clock in epoch milliseconds. It affects entry timestamps only at a
	// takeover.
	WallMs() uint64
	// BootMs returns a monotonic time in milliseconds. It keeps advancing while the machine is
	// suspended, if the operating system supports that.
	BootMs() uint64
}

// SystemClock returns the operating system's clock.
func SystemClock() Clock { return systemClock{} }

type systemClock struct{}

func (systemClock) WallMs() uint64 { return uint64(max(0, time.Now().UnixMilli())) }

func (systemClock) BootMs() uint64 { return uint64(bootclock.Now().Milliseconds()) }

// skippingClock adds the skipped time to a wall clock. Its boot clock stays real, since that measures
// how long workers have been silent.
type skippingClock struct {
	Clock
	skippedMs atomic.Uint64
}

func (c *skippingClock) WallMs() uint64 { return c.Clock.WallMs() + c.skippedMs.Load() }

// SkippedMs returns how much time a node with [Config.TimeSkipping] has skipped.
func (n *Node) SkippedMs() uint64 {
	if clock, skips := n.config.Clock.(*skippingClock); skips {
		return clock.skippedMs.Load()
	}
	return 0
}

// leaderClock generates the entry timestamps of one term: the cluster time at the takeover, plus
// the monotonic time elapsed since. Spec A3. It is safe for concurrent use.
type leaderClock struct {
	clock  Clock
	mu     sync.Mutex
	stamp  uint64
	bootMs uint64
}

func newLeaderClock(clock Clock, takeoverClockMs uint64) *leaderClock {
	return &leaderClock{clock: clock, stamp: takeoverClockMs, bootMs: clock.BootMs()}
}

// set moves the clock after the cluster's clock has been reset, or has skipped.
func (c *leaderClock) set(ms uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stamp, c.bootMs = ms, c.clock.BootMs()
}

// stampMs returns the timestamp for the next entry. If the monotonic clock goes backwards, as it
// can under a faulty hypervisor, that step counts as zero elapsed time. Waiting for the clock to
// catch up would stall lease time for just as long.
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

// NowMs implements [decide.Log].
func (n *Node) NowMs() uint64 {
	if led := n.leader.leadership.Load(); led != nil {
		return led.clock.stampMs()
	}
	return n.replica.position().ClockMs
}
