//go:build !linux

package soak

import "syscall"

// ownProcessGroup is never called, because the soak test runs only on Linux.
func ownProcessGroup() *syscall.SysProcAttr { return nil }
