//go:build !linux

package cli

// disableCoreDumps leaves the core limit alone, because supervised commands would inherit a change.
// By default, macOS and Windows write no core files.
func disableCoreDumps() {}
