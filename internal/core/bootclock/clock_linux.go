package bootclock

import (
	"time"

	"golang.org/x/sys/unix"
)

// now reads CLOCK_BOOTTIME. Go's clock and timers use CLOCK_MONOTONIC, which stops during suspend.
func now() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_BOOTTIME, &ts); err != nil {
		return sinceStart()
	}
	return time.Duration(ts.Nano())
}
