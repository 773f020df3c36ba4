//go:build !unix

package cli

// asOwner runs a function that writes into a folder, which hands its rights down to new
// files here.
func asOwner(_ string, write func() error) error { return write() }
