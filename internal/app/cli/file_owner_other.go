//go:build !unix

package cli

// asOwner calls write. On these systems new files inherit the permissions of their directory.
func asOwner(_ string, write func() error) error { return write() }
