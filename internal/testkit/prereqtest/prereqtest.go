// Package prereqtest handles tests that need something from the machine, such as a binary, root or
// the git history. Without it they are skipped, unless HOLDFAST_TEST_STRICT is set, as it is in CI.
//
// Always pass the t of the running subtest. Skipping its parent from there fails both, so a helper
// that may skip takes t as an argument instead of storing it.
package prereqtest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
)

// Missing skips the test, or fails it if HOLDFAST_TEST_STRICT is not empty. It does not return.
func Missing(t testing.TB, reason any) {
	t.Helper()
	if os.Getenv("HOLDFAST_TEST_STRICT") != "" {
		t.Fatalf("%v (HOLDFAST_TEST_STRICT forbids skipping the test)", reason)
	}
	t.Skip(reason)
}

// debianDirs are the patterns of the directories outside a user's PATH in which Debian installs servers.
var debianDirs = []string{"/usr/lib/postgresql/*/bin", "/usr/sbin"}

// Find returns the path of a binary that is in PATH, or else where Debian installs it. If
// HOLDFAST_TEST_ONLY_PATH is not empty, it searches only PATH, so that a shorter PATH hides the binary.
func Find(name string) (string, error) {
	path, err := exec.LookPath(name)
	if err == nil || os.Getenv("HOLDFAST_TEST_ONLY_PATH") != "" {
		return path, err
	}
	for _, dir := range debianDirs {
		if found, _ := filepath.Glob(filepath.Join(dir, name)); len(found) > 0 {
			return slices.Max(found), nil // the newest version
		}
	}
	return "", err
}

// Binary returns the path of a binary, under the first of its names that [Find] finds. If there is
// none, it calls [Missing].
func Binary(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		if path, err := Find(name); err == nil {
			return path
		}
	}
	Missing(t, fmt.Sprintf("this test needs %s in PATH", names[0]))
	return ""
}

// Chromium is like [Binary] for the names under which systems install Chromium or Chrome.
func Chromium(t testing.TB) string {
	t.Helper()
	return Binary(t, "chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome")
}

// Root calls [Missing] unless the test runs as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Missing(t, "this test needs root")
	}
}
