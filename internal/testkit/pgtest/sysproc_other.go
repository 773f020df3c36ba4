//go:build unix && !linux

package pgtest

import "syscall"

func sysProcAttr() *syscall.SysProcAttr { return new(syscall.SysProcAttr) }
