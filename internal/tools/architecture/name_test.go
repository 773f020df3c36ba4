//go:build slow

package architecture

import (
	"regexp"
	"strings"
	"testing"
)

// otherName is a way to call the program that is not "holdfast".
var otherName = regexp.MustCompile(`go run \S*cmd/(?:node|holdfast)|(?:bin|\.)/node\b|(?:^|[\s` + "`" + `])(?:\./|\./bin/|bin/)holdfast [a-z-]`)

// TestTheProgramHasOneName allows "go run" in the first two commands of the README, which
// work before anything is installed.
func TestTheProgramHasOneName(t *testing.T) {
	documents := readTree(t, ".md")
	delete(documents, "CHANGELOG.md")
	before, after, found := strings.Cut(documents["README.md"], "`go run ./cmd/node` is the `holdfast` binary")
	if line, _, _ := strings.Cut(after, "\n"); !found || !strings.Contains(line, "go install ./cmd/holdfast") {
		t.Fatal("README.md has no line that says what the program is called, and how to get it")
	}
	if got := otherName.FindAllString(before, -1); len(got) != 2 || strings.Contains(before, "`holdfast ") || strings.Contains(before, "\nholdfast ") {
		t.Errorf("before that line README.md is to call the program twice by go run, and not by name: %q", got)
	}
	documents["README.md"] = after
	for name, document := range documents {
		for _, call := range otherName.FindAllString(document, -1) {
			t.Errorf("%s: write holdfast instead of %q", name, call)
		}
	}
	if got := otherName.FindAllString("go run ./cmd/node dev, `bin/holdfast dev`, ./node dev, /usr/local/bin/holdfast dev", -1); len(got) != 3 {
		t.Errorf("three other names were judged as %q", got)
	}
}
