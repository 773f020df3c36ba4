package simtest

import (
	"sync/atomic"
	"time"

	"github.com/holdfast-registry/holdfast/cluster"
)

// maxSkew bounds the error of all clocks but one. Two such clocks differ by less than the minute at which
// the cluster raises an alarm and needs an operator.
const maxSkew = 20 * time.Second

// harmlessSkew is an error that `cluster status` must not report.
const harmlessSkew = 100 * time.Millisecond

// clock is the clock of a node's host. Only the wall clock is wrong, because leases rely on the boot clock.
type clock struct {
	cluster.Clock
	skewMs, jumpMs atomic.Int64
}

func (c *clock) skew() time.Duration { return time.Duration(c.skewMs.Load()) * time.Millisecond }

// WallMs implements [cluster.Clock].
func (c *clock) WallMs() uint64 {
	return uint64(int64(c.Clock.WallMs()) + c.skewMs.Load() + c.jumpMs.Load())
}

// jumpClock sets one clock far off. Only a takeover reads the clocks, so the leadership moves too.
func (s *simulation) jumpClock(victim *member) (heal func()) {
	jump := choose(s.random, 2*time.Minute, time.Hour, 10*365*24*time.Hour) * choose[time.Duration](s.random, -1, 1)
	s.trace.printf("the clock of %s jumps by %v", victim.id, jump)
	s.clocksWrong.Store(true)
	victim.clock.jumpMs.Store(jump.Milliseconds())
	s.moveLeadership(victim)
	return func() {
		victim.clock.jumpMs.Store(0)
		// A poll of the clocks may be in flight.
		time.Sleep(time.Second)
	}
}

// skewClocks gives every clock a new error, which outlasts the fault.
func (s *simulation) skewClocks(victim *member) (heal func()) {
	most := choose(s.random, harmlessSkew, 2*time.Second, maxSkew)
	for _, m := range s.members {
		skew := between(s.random, -most, most)
		s.trace.printf("the clock of %s is off by %v", m.id, skew)
		m.clock.skewMs.Store(skew.Milliseconds())
		s.clockLead = max(s.clockLead, skew)
	}
	return s.moveLeadership(victim)
}

// checkClock checks that a single clock that has jumped does not move the cluster clock.
func (s *simulation) checkClock(clusterMs uint64) {
	const rounding = time.Second
	if lead := time.Until(time.UnixMilli(int64(clusterMs))); lead > s.clockLead+rounding {
		s.violated("the cluster clock is %v ahead, but no majority was ahead by more than %v", lead, s.clockLead)
	}
}
