//go:build unix && !linux

package cli

import (
	"os"
	"syscall"
)

func ownProgram() (string, error) { return os.Executable() }

// childAttributes cannot make the command end when the guard is killed.
func childAttributes(group int) *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pgid: group}
}

// Here the guard reaches the command and its process group only.

func adoptOrphans() {}

func children() []int { return nil }
