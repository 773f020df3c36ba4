// Package releasetest gives tests the source of a release, and the release whose fixtures they record.
package releasetest

import (
	"errors"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

// Checkout writes the source of a release to a temporary directory and returns its path. It calls
// [prereqtest.Missing] if git lacks the release's commit.
func Checkout(t testing.TB, r release.Release) string {
	t.Helper()
	source, err := r.Checkout(t.Context(), t.TempDir())
	if errors.Is(err, release.ErrNoHistory) {
		prereqtest.Missing(t, err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return source
}

// ToRecord returns the release whose fixtures a test is to record, given the value of its flag
// -release. It skips the test if that is empty.
func ToRecord(t testing.TB, name string) release.Release {
	t.Helper()
	if name == "" {
		t.Skip("it makes the files of a release: only with -release")
	}
	for _, r := range release.All() {
		if r.Name() == name {
			return r
		}
	}
	t.Fatalf("add %s to release.All first", name)
	return release.Release{}
}
