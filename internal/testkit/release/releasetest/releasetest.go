// Package releasetest gives tests the source of a release, and selects the releases whose programs they run.
package releasetest

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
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

// SkipUnlessSelected skips a test that builds or runs the programs of a release, unless
// HOLDFAST_TEST_RELEASES selects it: "recent" is the last two releases, "older" the others, and the
// default is all. Tests of stored data must not call it.
//
// CI finds the tests for "older" by name, so it fails a test that lacks ReleasedProgram in its name.
func SkipUnlessSelected(t testing.TB, r release.Release) {
	t.Helper()
	setting := os.Getenv("HOLDFAST_TEST_RELEASES")
	releases, err := selected(t.Name(), setting)
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Contains(releases, r) {
		t.Skipf("HOLDFAST_TEST_RELEASES=%s leaves out %s", setting, r.Version)
	}
}

func selected(test, setting string) ([]release.Release, error) {
	if top, _, _ := strings.Cut(test, "/"); !strings.Contains(top, "ReleasedProgram") {
		return nil, fmt.Errorf("%s runs the programs of a release, so its name must contain ReleasedProgram", top)
	}
	all := release.All()
	firstRecent := len(all) - 2
	switch setting {
	case "":
		return all, nil
	case "recent":
		return all[firstRecent:], nil
	case "older":
		return all[:firstRecent], nil
	}
	return nil, fmt.Errorf("HOLDFAST_TEST_RELEASES is %q, but must be recent, older or unset", setting)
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
