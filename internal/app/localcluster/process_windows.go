package localcluster

import "syscall"

// Windows can only kill a process, so sending one of these signals fails.
const (
	PauseSignal  = syscall.Signal(-1)
	ResumeSignal = syscall.Signal(-2)
)

// childAttributes puts a node in its own process group, which Ctrl-C does not reach.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}
