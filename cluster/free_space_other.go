//go:build !linux && !darwin && !freebsd

package cluster

import "errors"

// freeSpace is unknown on this system, so its nodes keep the fixed spacing of snapshots.
func freeSpace(string) (uint64, error) { return 0, errors.ErrUnsupported }
