// Package prereqtest handles tests that need something from the machine, such as a binary, root or
// the git history. Without it they are skipped, unless HOLDFAST_TEST_STRICT is set, as it is in CI.
package prereqtest

import (
	"fmt"
	"os"
	"os/exec"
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

// Binary returns the path of a binary, under the first of its names that is in PATH. If there is
// none, it calls [Missing].
func Binary(t testing.TB, names ...string) string {
	t.Helper()
	for _, name := range names {
		if path, err := exec.LookPath(name); err == nil {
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
