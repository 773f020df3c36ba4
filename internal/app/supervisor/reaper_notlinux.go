//go:build unix && !linux

package supervisor

import (
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

const sharedClockID = unix.CLOCK_MONOTONIC

func executable() (string, error) { return os.Executable() }

// childAttributes places the command in a process group. There is no parent-death signal here, so
// the command survives a guard that is killed.
func childAttributes(group int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pgid: group}
}

// Without a subreaper, the guard reaches only the command and its process group.

func adoptOrphans() {}

func children(int) []int { return nil }
