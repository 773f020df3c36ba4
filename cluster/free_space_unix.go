//go:build linux || darwin || freebsd

package cluster

import "syscall"

// freeSpace returns the bytes that an unprivileged process may still write below dir.
func freeSpace(dir string) (uint64, error) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return 0, err
	}
	return uint64(max(disk.Bavail, 0)) * uint64(disk.Bsize), nil
}
