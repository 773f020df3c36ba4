//go:build unix && slow

package main

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// TestWhatIsReleasedStays checks the SDKs instead if it has the flag -sdk, as in sdk/check.
func TestWhatIsReleasedStays(t *testing.T) {
	t.Chdir("../../..")
	// The lists come from other processes, so the go command learns here which files a
	// kept result depends on.
	if err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.IsDir() && path != "." && strings.HasPrefix(entry.Name(), ".") {
			return filepath.SkipDir
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	page, err := os.ReadFile("docs/reference/compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range selected() {
		known, err := readLists("api", l.name)
		if err != nil {
			t.Fatal(err)
		}
		today, err := l.today()
		if err != nil {
			t.Fatal(err)
		}
		for _, wrong := range known.judge(l.name, today, exceptions(string(page))) {
			t.Error(wrong)
		}
	}
}

func TestWhatProgramsRelyOnCannotChangeInSilence(t *testing.T) {
	known := known{"type R interface": "v1", "type R interface, Get()": "v1", "type R interface needs Get": "v1", "const A = 1": "v1", "func New()": next}
	kept := []string{"type R interface", "type R interface, Get()", "type R interface needs Get", "const A = 1", "func New()"}
	without := func(gone string, added ...string) []string {
		return append(slices.DeleteFunc(slices.Clone(kept), func(line string) bool { return line == gone }), added...)
	}
	for _, test := range []struct {
		name  string
		today []string
		want  string
	}{
		{"nothing changes", kept, ""},
		{"a line goes", without("type R interface, Get()"), "was removed or changed"},
		{"a value changes", without("const A = 1", "const A = 2"), "was removed or changed"},
		{"an old interface gets a method", without("", "type R interface needs Put"), "add a new API alongside the old one"},
		{"less is asked", without("type R interface needs Get"), ""},
		{"a new interface has methods", without("", "type S interface", "type S interface needs Put"), "has new lines"},
		{"a line that was never released goes", without("func New()"), "delete the line"},
		{"a line goes that may", without("const A = 1"), ""},
	} {
		excepted := exceptions("")
		if strings.HasSuffix(test.name, "may") {
			excepted = exceptions("Gone:\n\n* `const A = 1`: nobody could use it.\n")
		}
		wrong := strings.Join(known.judge("go.txt", test.today, excepted), "\n")
		if (wrong == "") != (test.want == "") || !strings.Contains(wrong, test.want) {
			t.Errorf("%s: judged as %q", test.name, wrong)
		}
	}
}

// TestNextMayBeAbsentOrEmpty covers the state after a release, when no line is new yet.
func TestNextMayBeAbsentOrEmpty(t *testing.T) {
	all := lists
	t.Cleanup(func() { lists = all })
	for name, dir := range map[string]string{"absent": "api", "empty": "api/next"} {
		t.Run(name, func(t *testing.T) {
			t.Chdir(t.TempDir())
			today := []string{"func Old()"}
			lists = []list{{"go.txt", func() ([]string, error) { return today, nil }}}
			if err := errors.Join(os.MkdirAll(dir, 0o755), writeLines("api/v1/go.txt", today), addNew()); err != nil {
				t.Fatal(err)
			}
			if files, _ := os.ReadDir("api/next"); len(files) > 0 {
				t.Errorf("no line is new, but api/next has %v", files)
			}
			today = append(today, "func New()")
			if err := addNew(); err != nil {
				t.Fatal(err)
			}
			if text, err := os.ReadFile("api/next/go.txt"); string(text) != "func New()\n" {
				t.Errorf("api/next/go.txt has %q, %v", text, err)
			}
		})
	}
}
