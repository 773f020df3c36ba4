// Package slowtest keeps a plain go test ./... short by reserving long tests for the build tag
// "slow", which continuous integration sets. A file that has only such tests uses the tag itself,
// which also saves compiling it.
package slowtest

import (
	"runtime/debug"
	"slices"
	"strings"
	"testing"
)

// enabled comes from the binary's build information. With a constant in a tagged file, every
// importer would be compiled twice: with the tag and without it.
var enabled = slices.Contains(buildTags(), "slow")

func buildTags() []string {
	info, ok := debug.ReadBuildInfo()
	if !ok {
		panic("slowtest: the binary has no build information")
	}
	for _, setting := range info.Settings {
		if setting.Key == "-tags" {
			return strings.Split(setting.Value, ",")
		}
	}
	return nil
}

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
