// Package bootclock provides a monotonic clock that, where the operating system allows, includes
// the time spent in system suspend. Leaders measure elapsed time with it, and lease holders how
// long they may trust a lease. Neither may miss a suspend or be affected by changes to the wall
// clock.
package bootclock

import "time"

// Now returns the time since an arbitrary fixed point, so only differences are meaningful. It never
// decreases, and is safe for concurrent use. Only a test in simulated time may replace it.
var Now = now

// started is the origin of sinceStart.
var started = time.Now()

// sinceStart reads Go's monotonic clock, which stops during suspend.
func sinceStart() time.Duration { return time.Since(started) }
