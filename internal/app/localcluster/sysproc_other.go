//go:build unix && !linux

package localcluster

import "syscall"

// childAttributes puts a node in its own process group. Ctrl-C then reaches only the parent, which
// stops its nodes in order.
func childAttributes() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true}
}
