// Package slowtest keeps a plain go test ./... short by reserving long tests for the build tag
// "slow", which continuous integration sets. A file that has only such tests uses the tag itself,
// which also saves compiling it.
package slowtest

import "testing"

// Mark skips the test unless the build has the tag "slow".
func Mark(t testing.TB) {
	t.Helper()
	if !enabled {
		t.Skip("a slow test: run it with -tags slow")
	}
}

// Choose returns quick, or full if the build has the tag "slow". It sizes randomized tests.
func Choose[T any](quick, full T) T {
	if enabled {
		return full
	}
	return quick
}
