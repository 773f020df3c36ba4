//go:build !windows

package oserror

import "syscall"

var equivalents map[syscall.Errno][]syscall.Errno
