//go:build unix

package localcluster

import "syscall"

// The signals that freeze a process and let it continue.
const (
	PauseSignal  = syscall.SIGSTOP
	ResumeSignal = syscall.SIGCONT
)
