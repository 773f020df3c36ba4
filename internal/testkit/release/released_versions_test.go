package release_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-registry/holdfast/internal/testkit/prereqtest"
	"github.com/holdfast-registry/holdfast/internal/testkit/release"
)

func TestWithoutHistoryThereIsNoReleasedVersion(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, history := range []string{"no repository", "an empty one"} {
		if source, err := release.Newest().Checkout(t.Context(), t.TempDir()); !errors.Is(err, release.ErrNoHistory) {
			t.Errorf("in %s it was written to %q: %v", history, source, err)
		}
		if err := exec.Command("git", "init", "--quiet").Run(); err != nil {
			prereqtest.Missing(t, err)
		}
	}
}

// TestStoredData_EachReleaseReadsItsFormat compares the list with the source of each commit. All releases are
// checked out into one directory first, so it also fails if they overwrite each other.
func TestStoredData_EachReleaseReadsItsFormat(t *testing.T) {
	dir, sources := t.TempDir(), map[release.Release]string{}
	for _, r := range release.All() {
		source, err := r.Checkout(t.Context(), dir)
		if errors.Is(err, release.ErrNoHistory) {
			prereqtest.Missing(t, err)
		} else if err != nil {
			t.Fatal(err)
		}
		sources[r] = source
	}
	for r, source := range sources {
		if want := fmt.Sprintf("NewestFormat uint32 = %d\n", r.Format); !strings.Contains(read(t, source, "fsm/format.go"), want) {
			t.Errorf("fsm/format.go of %s does not have %q", r.Version, want)
		}
	}
}

// TestTheReleasesAreThoseOfTheChangelog also checks the order, on which Newest depends.
func TestTheReleasesAreThoseOfTheChangelog(t *testing.T) {
	var got, want []string
	for line := range strings.Lines(read(t, "../../..", "CHANGELOG.md")) {
		if heading, ok := strings.CutPrefix(line, "## "); ok {
			heading, _, _ = strings.Cut(strings.TrimSpace(heading), ",") // the date follows
			got = append(got, heading)
		}
	}
	want = append(want, newestHeading(t))
	for _, r := range slices.Backward(release.All()) {
		want = append(want, fmt.Sprintf("%s (%s)", r.Version, r.Name()))
	}
	if !slices.Equal(got, want) {
		t.Errorf("CHANGELOG.md has the headings %q, want %q", got, want)
	}
}

// newestHeading returns the changelog's heading for this checkout. The commit of a final release
// has its version there, but cannot name its own hash or be in release.All yet.
func newestHeading(t *testing.T) string {
	t.Helper()
	var manifest struct{ Version string }
	if err := json.Unmarshal([]byte(read(t, "../../..", "package.json")), &manifest); err != nil {
		t.Fatal(err)
	}
	if strings.Contains(manifest.Version, "-") { // as in 0.6.0-rc.1 or 0.6.0-dev.0
		return "[Unreleased]"
	}
	return manifest.Version
}

// TestStoredData_EveryFixtureBelongsToARelease: tests open fixtures by release, so they would ignore others.
func TestStoredData_EveryFixtureBelongsToARelease(t *testing.T) {
	for _, dir := range []string{"fsm/testdata/released", "internal/e2e/testdata/released", "sdk/scenarios/testdata/released"} {
		files, err := os.ReadDir(filepath.Join("../../..", dir))
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			if file.Name() == "README.md" {
				continue
			}
			name, _, _ := strings.Cut(file.Name(), ".")
			if !slices.ContainsFunc(release.All(), func(r release.Release) bool { return r.Name() == name }) {
				t.Errorf("%s/%s belongs to no release: add the release to release.All", dir, file.Name())
			}
		}
	}
}

func read(t *testing.T, dir, file string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(dir, file))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
