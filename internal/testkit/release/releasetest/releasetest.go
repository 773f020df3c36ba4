// Package releasetest gives tests the source of a release.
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
