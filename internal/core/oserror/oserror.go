// Package oserror recognizes the operating system's errors by their POSIX names, also on Windows.
// There, a constant such as [syscall.EADDRINUSE] is a placeholder that no system call returns.
package oserror

import (
	"errors"
	"slices"
	"syscall"
)

// Is reports whether err is one of the POSIX errors, or this system's equivalent of one.
func Is(err error, posix ...syscall.Errno) bool {
	matches := func(errno syscall.Errno) bool { return errors.Is(err, errno) }
	return slices.ContainsFunc(posix, func(errno syscall.Errno) bool {
		return matches(errno) || slices.ContainsFunc(equivalents[errno], matches)
	})
}
