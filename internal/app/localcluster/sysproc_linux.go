package localcluster

import "syscall"

// childAttributes makes a node die with its parent and puts it in its own process group. Ctrl-C
// then reaches only the parent, which stops its nodes in order.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
