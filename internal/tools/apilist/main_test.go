//go:build unix && slow

package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestTheListsAreUpToDate checks the SDKs instead if it has the flag -sdk, as in sdk/check.
func TestTheListsAreUpToDate(t *testing.T) {
	t.Chdir("../../..")
	// The lists come from other processes, so the go command learns here which files a
	// cached result depends on.
	if err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && path != "." && strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	command := "go run ./internal/tools/apilist"
	if *sdk {
		command += " -sdk"
	}
	for _, l := range selected() {
		stored, err := os.ReadFile(l.path())
		if err != nil {
			t.Fatal(err)
		}
		current, err := l.text()
		if err != nil {
			t.Fatalf("%s: %v", l.name, err)
		}
		if string(stored) != current {
			t.Errorf("%s differs from the code. If docs/design/api-changes.md allows the change, run %q and commit:\n%s%s",
				l.path(), command, linesOnlyIn(string(stored), current, "- "), linesOnlyIn(current, string(stored), "+ "))
		}
	}
}

// linesOnlyIn returns the lines of text that other lacks, each with a prefix.
func linesOnlyIn(text, other, prefix string) string {
	others := slices.Collect(strings.Lines(other))
	var only strings.Builder
	for line := range strings.Lines(text) {
		if !slices.Contains(others, line) {
			only.WriteString(prefix + line)
		}
	}
	return only.String()
}
