//go:build !unix

package fileowner

// AsOwner calls write. On these systems new files inherit the permissions of their directory.
func AsOwner(_ string, write func() error) error { return write() }
