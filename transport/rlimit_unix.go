//go:build unix

package transport

import (
	"math"

	"golang.org/x/sys/unix"
)

// maxFiles returns the process's file descriptor limit. The Go runtime has already raised it as far
// as possible.
func maxFiles() int {
	var limit unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &limit) != nil {
		return math.MaxInt32
	}
	return int(min(uint64(limit.Cur), math.MaxInt32))
}
